/* A program that uses clocks in all the ways that the clock layer has to handle. Its first argument names the way. */

#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <mqueue.h>
#include <poll.h>
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <sys/timerfd.h>
#include <time.h>
#include <unistd.h>

#define NS_PER_S 1000000000L
#define NS_PER_MS 1000000L
#define SYS_FUTEX_WAIT 455
#define COUNT(array) (sizeof(array) / sizeof(array)[0])

static clockid_t chosen_clock;
static struct timespec deadline;
static pthread_mutex_t held_mutex;

static long to_ns(struct timespec time) { return time.tv_sec * NS_PER_S + time.tv_nsec; }
static struct timespec from_ns(long ns) { return (struct timespec){ns / NS_PER_S, ns % NS_PER_S}; }
static int error_of(long result) { return result < 0 ? errno : 0; }

static long now_ns(clockid_t clock) {
    struct timespec time;
    clock_gettime(clock, &time);
    return to_ns(time);
}

static int is_input_closed(void) { return poll(&(struct pollfd){STDIN_FILENO, POLLIN, 0}, 1, 0) > 0; }

/* -- Reading -- */

static void print_wall_clocks(void) {
    struct timespec precise;
    struct timeval rough;
    printf("realtime %ld\ncoarse %ld\n", now_ns(CLOCK_REALTIME), now_ns(CLOCK_REALTIME_COARSE));
    printf("time %ld\n", time(NULL) * NS_PER_S);
    gettimeofday(&rough, NULL);
    printf("gettimeofday %ld\n", rough.tv_sec * NS_PER_S + rough.tv_usec * 1000);
    syscall(SYS_clock_gettime, CLOCK_REALTIME, &precise);
    printf("SYS_clock_gettime %ld\n", to_ns(precise));
    rough.tv_sec = 0;
    syscall(SYS_gettimeofday, &rough, NULL);
    printf("SYS_gettimeofday %ld\n", rough.tv_sec * NS_PER_S + rough.tv_usec * 1000);
    printf("SYS_time %ld\n", syscall(SYS_time, NULL) * NS_PER_S);
}

/* Print the time of each clock whose number is on a line of the input. */
static void answer_questions(void) {
    for (int clock; scanf("%d", &clock) == 1;) printf("%ld\n", now_ns(clock));
}

static void *count_steps_back(void *unused) {
    static long latest_ns;
    long steps = 0;
    while (!is_input_closed())
        for (int read = 0; read < 1000; read++) {
            long earlier_ns = __atomic_load_n(&latest_ns, __ATOMIC_SEQ_CST), time_ns = now_ns(chosen_clock);
            steps += time_ns < earlier_ns;
            __atomic_store_n(&latest_ns, time_ns, __ATOMIC_SEQ_CST);
        }
    printf("%ld\n", steps);
    return unused;
}

static void *execute(void *arguments) {
    execvp(*(char **)arguments, arguments);
    exit(errno);
}

/* -- Ways to wait until `deadline`. Each returns an error number, which is ETIMEDOUT if all is well. -- */

static int wait_condition(void) {
    pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
    pthread_cond_t condition = PTHREAD_COND_INITIALIZER;
    pthread_mutex_lock(&mutex);
    return pthread_cond_clockwait(&condition, &mutex, chosen_clock, &deadline);
}

static int wait_semaphore(void) {
    sem_t semaphore;
    sem_init(&semaphore, 0, 0);
    return error_of(sem_clockwait(&semaphore, chosen_clock, &deadline));
}

static int wait_sleep(void) { return clock_nanosleep(chosen_clock, TIMER_ABSTIME, &deadline, NULL) ?: ETIMEDOUT; }

static int wait_timerfd(void) {
    long expirations;
    int timer = timerfd_create(chosen_clock, 0);
    if (timerfd_settime(timer, TFD_TIMER_ABSTIME, &(struct itimerspec){.it_value = deadline}, NULL)) return errno;
    return error_of(read(timer, &expirations, sizeof expirations)) ?: ETIMEDOUT;
}

static sigset_t alarm_signal;

static int wait_timer(void) {
    timer_t timer;
    timer_create(chosen_clock, NULL, &timer);
    if (timer_settime(timer, TIMER_ABSTIME, &(struct itimerspec){.it_value = deadline}, NULL)) return errno;
    return error_of(sigwaitinfo(&alarm_signal, NULL)) ?: ETIMEDOUT;
}

static int wait_inheriting_mutex(void) { return pthread_mutex_clocklock(&held_mutex, chosen_clock, &deadline); }

static int wait_futex_vector(void) {
    int word = 0;
    struct futex_waitv waiter = {.uaddr = (long)&word, .flags = FUTEX_32};
    return error_of(syscall(SYS_futex_waitv, &waiter, 1, 0, &deadline, chosen_clock));
}

static int wait_futex(void) {
    int word = 0;
    long any_waker = FUTEX_BITSET_MATCH_ANY;
    return error_of(syscall(SYS_FUTEX_WAIT, &word, 0L, any_waker, FUTEX_32, &deadline, chosen_clock));
}

static int wait_message(void) {
    char name[32], message;
    if (chosen_clock != CLOCK_REALTIME) return ENOSYS;
    sprintf(name, "/splitbrain-test-%d", getpid());
    mqd_t queue = mq_open(name, O_RDWR | O_CREAT, 0600, &(struct mq_attr){.mq_maxmsg = 1, .mq_msgsize = 1});
    if (queue < 0) return ENOSYS;
    mq_unlink(name);
    return error_of(mq_timedreceive(queue, &message, 1, NULL, &deadline));
}

/* Sleep with a bare system call, and fail with EPROTO if it changes a register or the red zone. */
static int wait_checking_registers(void) {
    const long marker = 0x1234567;
    register long r10 __asm__("r10") = 0, r8 __asm__("r8") = marker;
    long result = SYS_clock_nanosleep, clock = chosen_clock, flags = TIMER_ABSTIME, red_zone = marker;
    struct timespec *pointer = &deadline;
    char carry;
    __asm__ volatile("sub $128, %%rsp; mov %[red_zone], -128(%%rsp); xor %[red_zone], %[red_zone]\n"
                     "stc; syscall; setc %[carry]\n"
                     "mov -128(%%rsp), %[red_zone]; add $128, %%rsp"
                     : "+a"(result), "+D"(clock), "+S"(flags), "+d"(pointer), "+r"(r10), "+r"(r8),
                       [red_zone] "+r"(red_zone), [carry] "=r"(carry)
                     :
                     : "rcx", "r11", "memory");
    int is_intact = clock == chosen_clock && flags == TIMER_ABSTIME && pointer == &deadline;
    is_intact = is_intact && r10 == 0 && r8 == marker && red_zone == marker && carry;
    return is_intact ? -result ?: ETIMEDOUT : EPROTO;
}

static struct way {
    const char *name;
    int (*wait)(void);
} ways[] = {
    {"condition", wait_condition}, {"semaphore", wait_semaphore}, {"sleep", wait_sleep},
    {"timerfd", wait_timerfd}, {"timer", wait_timer}, {"inheriting_mutex", wait_inheriting_mutex},
    {"futex_vector", wait_futex_vector}, {"futex", wait_futex}, {"message", wait_message},
    {"registers", wait_checking_registers},
};

static void *wait_and_print(void *argument) {
    struct way *way = argument;
    int error = way->wait();
    printf("%s %d %ld\n", way->name, error, now_ns(chosen_clock) - to_ns(deadline));
    return NULL;
}

/* Wait in all ways at once, or in the named one. Print for each the error number, and how late it ended. */
static void wait_in_threads(long duration_ms, const char *name) {
    pthread_t threads[COUNT(ways)];
    pthread_mutexattr_t inheriting;
    unsigned started = 0;
    pthread_mutexattr_init(&inheriting);
    pthread_mutexattr_setprotocol(&inheriting, PTHREAD_PRIO_INHERIT);
    pthread_mutex_init(&held_mutex, &inheriting);
    pthread_mutex_lock(&held_mutex);
    sigaddset(&alarm_signal, SIGALRM);
    sigprocmask(SIG_BLOCK, &alarm_signal, NULL);
    deadline = from_ns(now_ns(chosen_clock) + duration_ms * NS_PER_MS);
    for (unsigned index = 0; index < COUNT(ways); index++)
        if (!name || !strcmp(name, ways[index].name))
            pthread_create(&threads[started++], NULL, wait_and_print, &ways[index]);
    while (started) pthread_join(threads[--started], NULL);
}

/* Arm a periodic timer in a thread that then exits. Print the node's time and the count at each expiration. */
static struct itimerspec schedule;
static int ticker;

static void *arm_ticker(void *is_posix) {
    timer_t timer;
    if (is_posix) timer_create(chosen_clock, NULL, &timer), timer_settime(timer, TIMER_ABSTIME, &schedule, NULL);
    else timerfd_settime(ticker, TFD_TIMER_ABSTIME, &schedule, NULL);
    return NULL;
}

static void tick(long interval_ms, const char *way) {
    pthread_t thread;
    siginfo_t signal;
    long count, start_ns = now_ns(chosen_clock), is_posix = !strcmp(way, "timer");
    sigaddset(&alarm_signal, SIGALRM);
    sigprocmask(SIG_BLOCK, &alarm_signal, NULL);
    ticker = timerfd_create(chosen_clock, 0);
    schedule = (struct itimerspec){from_ns(interval_ms * NS_PER_MS), from_ns(start_ns + interval_ms * NS_PER_MS)};
    pthread_create(&thread, NULL, arm_ticker, (void *)is_posix);
    pthread_join(thread, NULL);
    if (!strcmp(way, "replaced")) timerfd_settime(ticker, 0, &(struct itimerspec){.it_value = {0, 300 * NS_PER_MS}}, NULL);
    puts("ready");
    for (;;) {
        if (is_posix ? sigwaitinfo(&alarm_signal, &signal) < 0 : read(ticker, &count, sizeof count) < 0) exit(errno);
        printf("%ld %ld\n", (now_ns(chosen_clock) - start_ns) / NS_PER_MS, is_posix ? 1L + signal.si_overrun : count);
    }
}

/* -- Signals -- */

static volatile long signal_count;
static void count_signal(int number) { signal_count += number == SIGRTMIN; }

/* Make short waits, and calls of execve that fail, until the input ends. Print how many signals have arrived. */
static void count_signals(void) {
    sigaction(SIGRTMIN, &(struct sigaction){.sa_handler = count_signal, .sa_flags = SA_RESTART}, NULL);
    puts("ready");
    while (!is_input_closed()) {
        deadline = from_ns(now_ns(CLOCK_REALTIME) + NS_PER_MS);
        int error = wait_checking_registers();
        if (error != EINTR && (error != ETIMEDOUT || now_ns(CLOCK_REALTIME) < to_ns(deadline))) exit(error);
        execl("/nonexistent", "nonexistent", NULL);
        if (errno != ENOENT) exit(errno);
    }
    printf("%ld\n", signal_count);
}

/* Replace this program with itself until the input ends, from another thread if `in_thread`. */
static void execute_repeatedly(char **arguments, long min_time_s, int in_thread) {
    pthread_t thread;
    if (time(NULL) < min_time_s) exit(ETIME);
    if (is_input_closed()) return;
    if (!in_thread) execute(arguments);
    pthread_create(&thread, NULL, execute, arguments);
    for (;;) {
        deadline = from_ns(now_ns(CLOCK_REALTIME) + NS_PER_MS / 10);
        wait_sleep();
    }
}

int main(int count, char **arguments) {
    const char *mode = arguments[1];
    pthread_t thread;
    setvbuf(stdout, NULL, _IOLBF, 0);
    if (!strcmp(mode, "wall-clocks")) {
        print_wall_clocks();
    } else if (!strcmp(mode, "answer")) {
        answer_questions();
    } else if (!strcmp(mode, "bad-pointers")) {
        printf("%d ", error_of(syscall(SYS_clock_gettime, CLOCK_REALTIME, NULL)));
        printf("%d ", error_of(syscall(SYS_clock_nanosleep, CLOCK_REALTIME, TIMER_ABSTIME, 1L, NULL)));
        printf("%d ", clock_nanosleep(CLOCK_REALTIME, TIMER_ABSTIME, &(struct timespec){1, -1}, NULL));
        printf("%d\n", error_of(timerfd_settime(-1, TFD_TIMER_ABSTIME, &(struct itimerspec){{0, 0}, {1, 0}}, NULL)));
    } else if (!strcmp(mode, "steps-back")) { /* CLOCK */
        chosen_clock = atoi(arguments[2]);
        puts("ready");
        pthread_create(&thread, NULL, count_steps_back, NULL);
        count_steps_back(NULL);
        pthread_join(thread, NULL);
    } else if (!strcmp(mode, "wait")) { /* CLOCK MILLISECONDS [WAY] */
        chosen_clock = atoi(arguments[2]);
        wait_in_threads(atol(arguments[3]), count > 4 ? arguments[4] : NULL);
    } else if (!strcmp(mode, "tick")) { /* CLOCK MILLISECONDS WAY */
        chosen_clock = atoi(arguments[2]);
        tick(atol(arguments[3]), arguments[4]);
    } else if (!strcmp(mode, "io-uring")) {
        syscall(SYS_io_uring_setup, 1, (char[120]){0});
    } else if (!strcmp(mode, "cancel-on-set")) {
        int flags = TFD_TIMER_ABSTIME | TFD_TIMER_CANCEL_ON_SET;
        timerfd_settime(timerfd_create(CLOCK_REALTIME, 0), flags, &(struct itimerspec){.it_value = {1, 0}}, NULL);
    } else if (!strcmp(mode, "execute-in-thread")) { /* PROGRAM ARGUMENTS... */
        pthread_create(&thread, NULL, execute, arguments + 2);
        pause();
    } else if (!strcmp(mode, "execute-repeatedly")) { /* MIN_TIME IN_THREAD */
        execute_repeatedly(arguments, atol(arguments[2]), atoi(arguments[3]));
    } else if (!strcmp(mode, "count-signals")) {
        count_signals();
    } else {
        return EINVAL;
    }
    return 0;
}
