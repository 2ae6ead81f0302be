/* `launch PROGRAM ARGUMENTS...`: run a program under the seccomp filter of the daemon that listens beside this file.
 *
 * It is the entry point of images that have no C library, so it uses only the library's headers.
 * scripts/build_machine_code.py compiles it for x86-64 and for arm64. The handshake, whose other side is daemon.py:
 *
 *   daemon:   the number of instructions of the filter (32 bits), and the instructions
 *   launcher: an error number (32 bits); if it is 0, with the filter's listener and the launcher's mount namespace
 *   daemon:   an error number (32 bits)
 */

#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/limits.h>
#include <linux/prctl.h>
#include <linux/seccomp.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <sys/un.h>

#define SOCKET_NAME "launch.sock"
#define DEFAULT_PATH "/bin:/usr/bin"
#define SHELL "/bin/sh"

enum { STDERR = 2, TIMEOUT_S = 30, EXIT_CANNOT_RUN = 126, EXIT_NOT_FOUND = 127 };

/* `system_call` returns the result, or minus the error number. `_start` passes the initial stack to `launch`. */
#if defined(__x86_64__)
static long system_call(long number, long first, long second, long third, long fourth, long fifth) {
    register long r10 __asm__("r10") = fourth, r8 __asm__("r8") = fifth;
    __asm__ volatile("syscall"
                     : "+a"(number)
                     : "D"(first), "S"(second), "d"(third), "r"(r10), "r"(r8)
                     : "rcx", "r11", "memory");
    return number;
}
__asm__(".text; .globl _start; _start: mov %rsp, %rdi; call launch");
#elif defined(__aarch64__)
static long system_call(long number, long first, long second, long third, long fourth, long fifth) {
    register long x8 __asm__("x8") = number, x0 __asm__("x0") = first, x1 __asm__("x1") = second;
    register long x2 __asm__("x2") = third, x3 __asm__("x3") = fourth, x4 __asm__("x4") = fifth;
    __asm__ volatile("svc 0" : "+r"(x0) : "r"(x8), "r"(x1), "r"(x2), "r"(x3), "r"(x4) : "memory");
    return x0;
}
__asm__(".text; .globl _start; _start: mov x0, sp; bl launch");
#endif

/* CALL(close, descriptor) makes a system call. Missing arguments are 0. */
#define CALL(name, ...) CALL_PADDED(SYS_##name, __VA_ARGS__, 0, 0, 0, 0)
#define CALL_PADDED(number, a, b, c, d, e, ...) \
    system_call(number, (long)(a), (long)(b), (long)(c), (long)(d), (long)(e))

/* The compiler calls this to initialise structures. */
void *memset(void *target, int value, size_t size) {
    for (size_t index = 0; index < size; index++) ((volatile char *)target)[index] = value;
    return target;
}

/* -- Text -- */

/* A string that is being built. What does not fit is dropped, and then `length` is PATH_MAX. */
struct text {
    unsigned length;
    char bytes[PATH_MAX + 1];
};

static void clear(struct text *text) {
    text->length = 0;
    text->bytes[0] = '\0';
}

static void append_character(struct text *text, char character) {
    if (text->length < PATH_MAX) text->bytes[text->length++] = character;
    text->bytes[text->length] = '\0';
}

static void append(struct text *text, const char *string) {
    while (*string) append_character(text, *string++);
}

static void append_number(struct text *text, unsigned long number) {
    if (number >= 10) append_number(text, number / 10);
    append_character(text, '0' + number % 10);
}

/* Return the length of a path up to and including its last slash; 0 if it has none. */
static unsigned measure_directory(const char *path) {
    unsigned length = 0;
    for (unsigned index = 0; path[index]; index++)
        if (path[index] == '/') length = index + 1;
    return length;
}

/* -- Errors -- */

static const char *describe_error(long error) {
    switch (error) {
    case ENOENT: return "No such file or directory";
    case ENOTDIR: return "Not a directory";
    case EACCES: return "Permission denied";
    case EPERM: return "Operation not permitted";
    case ENOEXEC: return "Exec format error";
    case ENAMETOOLONG: return "File name too long";
    case ETXTBSY: return "Text file busy";
    case EBUSY: return "Device or resource busy";
    case EINVAL: return "Invalid argument";
    case ENOSYS: return "Function not implemented";
    case ECONNREFUSED: return "Connection refused";
    case ECONNRESET: return "Connection reset by peer";
    case EPIPE: return "Broken pipe";
    case EAGAIN: return "Timed out";
    default: return 0;
    }
}

static _Noreturn void fail(const char *program, const char *context, long error, int status) {
    struct text line;
    clear(&line);
    append(&line, "splitbrain: cannot run ");
    append(&line, program);
    append(&line, ": ");
    append(&line, context);
    if (describe_error(error)) {
        append(&line, describe_error(error));
    } else {
        append(&line, "error ");
        append_number(&line, error);
    }
    line.bytes[line.length] = '\n';
    CALL(write, STDERR, line.bytes, line.length + 1);
    for (;;) CALL(exit_group, status);
}

/* -- The handshake. A call on a socket with a timeout fails with EINTR if the process is stopped and continued. -- */

/* Return a socket that is connected to the daemon, or minus the error number. */
static long connect_to_daemon(const char *own_path) {
    struct sockaddr_un address;
    struct text path;
    long file = -1, result;
    clear(&path);
    for (unsigned index = 0; index < measure_directory(own_path); index++) append_character(&path, own_path[index]);
    append(&path, SOCKET_NAME);
    if (path.length >= sizeof address.sun_path) {
        if ((file = CALL(openat, AT_FDCWD, path.bytes, O_PATH)) < 0) return file;
        clear(&path);
        append(&path, "/proc/self/fd/");
        append_number(&path, file);
    }
    address.sun_family = AF_UNIX;
    for (unsigned index = 0; index <= path.length; index++) address.sun_path[index] = path.bytes[index];

    long connection = CALL(socket, AF_UNIX, SOCK_STREAM);
    if (connection < 0) return connection;
    struct timeval timeout = {.tv_sec = TIMEOUT_S};
    CALL(setsockopt, connection, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof timeout);
    CALL(setsockopt, connection, SOL_SOCKET, SO_SNDTIMEO, &timeout, sizeof timeout);
    do result = CALL(connect, connection, &address, sizeof address.sun_family + path.length + 1);
    while (result == -EINTR);
    if (file >= 0) CALL(close, file);
    return result < 0 ? result : connection;
}

/* Read exactly `size` bytes. Return 0, or minus the error number. */
static long receive(long connection, void *buffer, unsigned long size) {
    for (unsigned long done = 0; done < size;) {
        long count = CALL(read, connection, (char *)buffer + done, size - done);
        if (count == 0) return -ECONNRESET;
        if (count > 0) done += count;
        else if (count != -EINTR) return count;
    }
    return 0;
}

/* Return the filter's listener, or minus the error number. */
static long install_filter(struct sock_fprog *filter) {
    /* Without SPEC_ALLOW, older kernels slow down every process that has a filter. */
    long flags = SECCOMP_FILTER_FLAG_NEW_LISTENER | SECCOMP_FILTER_FLAG_SPEC_ALLOW;
    /* With this flag (Linux 5.19), no signal interrupts a call that the daemon is working on. */
    long result = CALL(seccomp, SECCOMP_SET_MODE_FILTER, flags | SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV, filter);
    return result == -EINVAL ? CALL(seccomp, SECCOMP_SET_MODE_FILTER, flags, filter) : result;
}

/* Send the result of `install_filter`. Return a negative error number if that fails. */
static long send_listener(long connection, long listener) {
    int error = listener < 0 ? -listener : 0;
    struct iovec data = {&error, sizeof error};
    struct msghdr message = {.msg_iov = &data, .msg_iovlen = 1};
    struct {
        struct cmsghdr header;
        int listener, namespace;
    } rights;
    /* This fails where /proc is not mounted, which matters only if the daemon has a mount to share. */
    long namespace = CALL(openat, AT_FDCWD, "/proc/self/ns/mnt", O_RDONLY), result;
    if (!error) {
        rights.header.cmsg_level = SOL_SOCKET;
        rights.header.cmsg_type = SCM_RIGHTS;
        rights.header.cmsg_len = CMSG_LEN((namespace < 0 ? 1 : 2) * sizeof(int));
        rights.listener = listener;
        rights.namespace = namespace;
        message.msg_control = &rights;
        message.msg_controllen = rights.header.cmsg_len;
    }
    do result = CALL(sendmsg, connection, &message, MSG_NOSIGNAL);
    while (result == -EINTR);
    if (namespace >= 0) CALL(close, namespace);
    return result;
}

static void require_daemon(const char *program, long result) {
    if (result < 0) fail(program, "the launcher's daemon does not answer: ", -result, EXIT_CANNOT_RUN);
}

/* Put this process under the daemon's filter, or exit. No filter reports any of the calls that are made here. */
static void join_daemon(const char *own_path, const char *program) {
    struct sock_filter instructions[BPF_MAXINSNS];
    unsigned count = 0, error = 0;
    long connection = connect_to_daemon(own_path);
    require_daemon(program, connection);
    require_daemon(program, receive(connection, &count, sizeof count));
    require_daemon(program, count > BPF_MAXINSNS ? -EINVAL : 0);
    require_daemon(program, receive(connection, instructions, count * sizeof instructions[0]));

    struct sock_fprog filter = {count, instructions};
    long listener = install_filter(&filter);
    if (listener == -EACCES) { /* Without CAP_SYS_ADMIN, a filter requires giving up setuid programs. */
        CALL(prctl, PR_SET_NO_NEW_PRIVS, 1);
        listener = install_filter(&filter);
    }
    long sent = send_listener(connection, listener);
    if (listener < 0) fail(program, "cannot install a seccomp filter: ", -listener, EXIT_CANNOT_RUN);
    /* Now only the daemon has the listener, so reported calls fail instead of hanging if the daemon dies. */
    CALL(close, listener);
    require_daemon(program, sent);
    require_daemon(program, receive(connection, &error, sizeof error));
    CALL(close, connection);
    if (error) fail(program, "cannot mount the data directory: ", error, EXIT_CANNOT_RUN);
}

/* The daemon may have mounted the disk layer over the working directory, which still is the one that it covers. */
static void reenter_directory(void) {
    char path[PATH_MAX];
    if (CALL(getcwd, path, sizeof path) > 0) CALL(chdir, path);
}

/* -- Running the program, as execvp does. These functions return only on failure, with the error number. -- */

static long execute(char *path, char **arguments, char **variables) {
    long error = -CALL(execve, path, arguments, variables);
    if (error == ENOEXEC) { /* A script without "#!". The slot before the arguments held the launcher's own name. */
        arguments[-1] = SHELL;
        arguments[0] = path;
        CALL(execve, SHELL, arguments - 1, variables);
    }
    return error;
}

static const char *find_search_path(char **variables) {
    for (; *variables; variables++) {
        const char *variable = *variables, *prefix = "PATH=";
        while (*prefix && *prefix == *variable) prefix++, variable++;
        if (!*prefix) return variable;
    }
    return DEFAULT_PATH;
}

static long search_and_execute(char **arguments, char **variables) {
    char *program = arguments[0];
    if (!*program || measure_directory(program)) return execute(program, arguments, variables);
    const char *remaining = find_search_path(variables);
    long reported = ENOENT;
    do {
        struct text path;
        clear(&path);
        while (*remaining && *remaining != ':') append_character(&path, *remaining++);
        if (path.length) append(&path, "/"); /* An empty entry means the working directory. */
        append(&path, program);
        long error = execute(path.bytes, arguments, variables);
        if (error == EACCES) reported = error;
        else if (error != ENOENT && error != ENOTDIR && error != ESTALE && error != ENODEV) return error;
    } while (*remaining++);
    return reported;
}

/* The stack holds the number of arguments, the arguments, a null pointer, and the environment variables. */
_Noreturn void launch(long *stack) {
    long count = stack[0];
    char **arguments = (char **)(stack + 1), **variables = arguments + count + 1;
    if (count < 2) fail("a program", "none was named: ", EINVAL, EXIT_NOT_FOUND);
    const char *program = arguments[1];
    join_daemon(arguments[0], program);
    reenter_directory();
    long error = search_and_execute(arguments + 1, variables);
    fail(program, "", error, error == ENOENT ? EXIT_NOT_FOUND : EXIT_CANNOT_RUN);
}
