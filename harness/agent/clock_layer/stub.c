/* The code that the clock layer maps into every process of a node. It replaces the clock functions of the vDSO.
 *
 * It runs in any thread and in signal handlers, and its process may be stopped or killed at any instruction. So it
 * takes no lock and needs little stack. scripts/build_machine_code.py compiles it into one position-independent page.
 * page.py and deadlines.py have the same structures, and skew.py has the same arithmetic.
 */

#include <stddef.h>
#include <stdint.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>

#define NS_PER_S 1000000000L
#define NS_PER_US 1000
#define CLOCK_COUNT 12
#define SETTING_COUNT 8
#define DRIFT_BITS 32

enum clock_kind { OTHER_CLOCK, WALL_CLOCK, MONOTONIC_CLOCK, SKEWED_MONOTONIC_CLOCK };

/* From its true time `start_ns` on, a clock is off by `offset_ns`, plus `drift` / 2^32 of the time since then. */
struct skew {
    int64_t start_ns, offset_ns, drift;
    int64_t strobe_ns; /* If positive, the clock shows the true time in every other period of this length. */
};

/* One read of a wall clock. The halves are always written together. */
union reading {
    struct {
        int64_t shown_ns, elapsed_ns;
    };
    __int128 both;
};

/* How the clocks are skewed, and the evidence of what the node has read under this setting. */
struct setting {
    union reading last_skewed, last_true;
    int64_t wall_reads, monotonic_reads;
    struct skew skews[CLOCK_COUNT];
};

/* The daemon writes a new setting beside the current one and then increments `generation`, so no reader waits. */
struct page {
    int64_t generation;
    int64_t padding;
    struct setting settings[SETTING_COUNT];
    int64_t highest_ns[CLOCK_COUNT];
    uint8_t kinds[CLOCK_COUNT];
    /* Set where the vDSO itself makes a system call. The filter reports the vDSO's calls, but not the stub's. */
    uint8_t needs_system_call[CLOCK_COUNT];
};

#pragma GCC visibility push(hidden)

/* The linker puts this directly behind the stub's page. */
extern volatile struct page shared_page;

/* The vDSO's own function. The daemon fills in its address, which differs from process to process. */
extern int (*const volatile vdso_clock_gettime)(clockid_t, struct timespec *);
__asm__(".section .text.first, \"ax\"; .globl vdso_clock_gettime; vdso_clock_gettime: .quad 0; .text");

static int read_true_clock(clockid_t clock, struct timespec *time) {
    if (!shared_page.needs_system_call[clock]) return vdso_clock_gettime(clock, time);
    long result = SYS_clock_gettime;
    __asm__ volatile("syscall" : "+a"(result) : "D"((long)clock), "S"(time) : "rcx", "r11", "memory");
    return result;
}

/* Return the highest time that this clock has shown to any process. The daemon publishes a new rate a moment after
 * its start, and until then readers follow the old one. If that was faster, the clock would go back. */
static int64_t keep_monotonic(clockid_t clock, int64_t shown_ns) {
    volatile int64_t *highest_ns = &shared_page.highest_ns[clock];
    for (;;) {
        int64_t seen_ns = *highest_ns;
        if (seen_ns >= shown_ns) return seen_ns;
        if (__sync_bool_compare_and_swap(highest_ns, seen_ns, shown_ns)) return shown_ns;
    }
}

static void record(volatile union reading *last, int64_t shown_ns, int64_t elapsed_ns) {
    union reading reading = {{shown_ns, elapsed_ns}};
    /* This fails only if another thread has just recorded its own read, which is as good. */
    __sync_bool_compare_and_swap(&last->both, last->both, reading.both);
}

/* For the daemon, which has no other way to read 16 bytes at once. */
void copy_reading(volatile union reading *source, union reading *target) {
    target->both = __sync_val_compare_and_swap(&source->both, 0, 0);
}

int skewed_clock_gettime(clockid_t clock, struct timespec *time) {
    enum clock_kind kind = (unsigned)clock < CLOCK_COUNT ? shared_page.kinds[clock] : OTHER_CLOCK;
    if (kind == OTHER_CLOCK) return vdso_clock_gettime(clock, time);

    volatile struct setting *setting;
    struct skew skew;
    int64_t generation;
    do { /* The true time must be read while the setting is in effect, however long this thread is delayed. */
        generation = shared_page.generation;
        int error = read_true_clock(clock, time);
        if (error) return error;
        setting = &shared_page.settings[(uint64_t)generation % SETTING_COUNT];
        skew = setting->skews[clock];
    } while (generation != shared_page.generation);

    __sync_fetch_and_add(kind == WALL_CLOCK ? &setting->wall_reads : &setting->monotonic_reads, 1);
    if (kind == MONOTONIC_CLOCK) return 0;

    int64_t shown_ns = time->tv_sec * NS_PER_S + time->tv_nsec;
    int64_t elapsed_ns = shown_ns > skew.start_ns ? shown_ns - skew.start_ns : 0; /* A coarse clock lags behind. */
    int shows_true_time = skew.strobe_ns > 0 && elapsed_ns / skew.strobe_ns % 2;
    if (!shows_true_time) shown_ns += skew.offset_ns + (int64_t)((__int128)elapsed_ns * skew.drift >> DRIFT_BITS);

    if (kind == WALL_CLOCK) record(shows_true_time ? &setting->last_true : &setting->last_skewed, shown_ns, elapsed_ns);
    else shown_ns = keep_monotonic(clock, shown_ns);
    time->tv_sec = (uint64_t)shown_ns / NS_PER_S;
    time->tv_nsec = (uint64_t)shown_ns % NS_PER_S;
    return 0;
}

int skewed_gettimeofday(struct timeval *time, struct timezone *zone) {
    if (zone) *zone = (struct timezone){0, 0};
    if (time) {
        struct timespec now;
        skewed_clock_gettime(CLOCK_REALTIME, &now);
        *time = (struct timeval){now.tv_sec, now.tv_nsec / NS_PER_US};
    }
    return 0;
}

time_t skewed_time(time_t *seconds) {
    struct timespec now;
    skewed_clock_gettime(CLOCK_REALTIME, &now);
    if (seconds) *seconds = now.tv_sec;
    return now.tv_sec;
}

/* What the daemon pushes on the stack of a thread whose system call has to be repeated with a true deadline. */
struct frame {
    struct itimerspec deadline;
    int64_t seconds_left; /* The true deadline is so many seconds after `deadline`. */
    int64_t timeout_result, generation, number;
    int64_t rdx, r10, r8, return_address;
};

#define RED_ZONE_SIZE 128
#define SYSCALL_INSTRUCTION_SIZE 2

/* Make the system call that is in the registers, and return to behind the program's own `syscall` instruction.
 *
 * If a wait times out and the clock was set meanwhile, the program's own call starts again, and is translated anew.
 * pending.py then ends the wait early. A long wait is made a second at a time, in case that has missed the thread.
 * Like the instruction that it stands for, this changes only rax, rcx and r11, which holds the flags.
 */
__attribute__((naked)) void repeat_system_call(void) {
    __asm__("1:  syscall\n"
            "    cmp %c[timeout_result](%%rsp), %%rax\n"
            "    jne 3f\n"
            "    mov %c[generation](%%rsp), %%rcx\n"
            "    cmp shared_page + %c[page_generation](%%rip), %%rcx\n"
            "    jne 2f\n"
            "    decq %c[seconds_left](%%rsp)\n"
            "    js 3f\n"
            /* Wait for another second. */
            "    incq %c[seconds](%%rsp)\n"
            "    mov %c[number](%%rsp), %%rax\n"
            "    push %%r11; popfq\n"
            "    jmp 1b\n"
            /* Return to the program's `syscall` instruction, instead of behind it. */
            "2:  subq %[instruction_size], %c[return_address](%%rsp)\n"
            "    mov %c[number](%%rsp), %%rax\n"
            /* Return. A `ret` without a `call` would violate a shadow stack. */
            "3:  push %%r11; popfq\n"
            "    mov %c[rdx](%%rsp), %%rdx\n"
            "    mov %c[r10](%%rsp), %%r10\n"
            "    mov %c[r8](%%rsp), %%r8\n"
            "    mov %c[return_address](%%rsp), %%rcx\n"
            "    lea %c[pushed_size](%%rsp), %%rsp\n"
            "    jmp *%%rcx\n"
            :
            : [seconds] "i"(offsetof(struct frame, deadline.it_value.tv_sec)),
              [seconds_left] "i"(offsetof(struct frame, seconds_left)),
              [timeout_result] "i"(offsetof(struct frame, timeout_result)),
              [generation] "i"(offsetof(struct frame, generation)),
              [number] "i"(offsetof(struct frame, number)),
              [rdx] "i"(offsetof(struct frame, rdx)),
              [r10] "i"(offsetof(struct frame, r10)),
              [r8] "i"(offsetof(struct frame, r8)),
              [return_address] "i"(offsetof(struct frame, return_address)),
              [page_generation] "i"(offsetof(struct page, generation)),
              [instruction_size] "i"(SYSCALL_INSTRUCTION_SIZE),
              [pushed_size] "i"(sizeof(struct frame) + RED_ZONE_SIZE));
}
