/* Slows the clocks and timeouts of a process. Load it with LD_PRELOAD.
 *
 * From the monotonic time ORIGIN, they are slower by the factor START_SLOWDOWN. From the monotonic time in
 * SWITCH_FILE, they are slower by COUNT_SLOWDOWN. All nodes map that file, so their clocks stay equal.
 * REALTIME_OFFSET is the wall-clock time less the monotonic time. Times are in nanoseconds. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/futex.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <valgrind/valgrind.h>

#define SECOND 1000000000LL
/* A longer timeout is left as it is, so that the multiplication cannot overflow. */
#define TIMEOUT_MAX_S 86400

static const volatile int64_t *switch_at;
static __typeof__(clock_gettime) *real_clock;
static __typeof__(clock_nanosleep) *real_sleep;
static long (*real_syscall)(long, ...);

static int64_t to_ns(const struct timespec *time) { return time->tv_sec * SECOND + time->tv_nsec; }

static struct timespec from_ns(int64_t ns) { return (struct timespec){ns / SECOND, ns % SECOND}; }

__attribute__((constructor)) static void initialize(void) {
    if (switch_at) return;
    real_clock = dlsym(RTLD_NEXT, "clock_gettime");
    real_sleep = dlsym(RTLD_NEXT, "clock_nanosleep");
    real_syscall = dlsym(RTLD_NEXT, "syscall");
    switch_at = mmap(NULL, sizeof *switch_at, PROT_READ, MAP_SHARED, open(SWITCH_FILE, O_RDONLY | O_CLOEXEC), 0);
    if (switch_at == MAP_FAILED) abort();
}

static int slowdown(void) { return *switch_at ? COUNT_SLOWDOWN : START_SLOWDOWN; }

static int64_t origin_of(clockid_t clock) {
    return ORIGIN + (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE ? REALTIME_OFFSET : 0);
}

/* This function and its inverse convert a time since the origin. */
static int64_t to_slow(int64_t real) {
    int64_t start = *switch_at - ORIGIN;
    return start < 0 || real < start ? real / START_SLOWDOWN : start / START_SLOWDOWN + (real - start) / COUNT_SLOWDOWN;
}

static int64_t to_real(int64_t slow) {
    int64_t start = *switch_at - ORIGIN, beyond = slow - start / START_SLOWDOWN;
    return start < 0 || beyond < 0 ? slow * START_SLOWDOWN : start + beyond * COUNT_SLOWDOWN;
}

static struct timespec stretch(const struct timespec *timeout, clockid_t clock, int is_deadline) {
    int64_t origin = is_deadline ? origin_of(clock) : 0;
    if (timeout->tv_sec - origin / SECOND > TIMEOUT_MAX_S || to_ns(timeout) < origin) return *timeout;
    return from_ns(is_deadline ? origin + to_real(to_ns(timeout) - origin) : to_ns(timeout) * slowdown());
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    initialize();
    int result = real_clock(clock, time);
    int is_cpu_time = clock < 0 || clock == CLOCK_PROCESS_CPUTIME_ID || clock == CLOCK_THREAD_CPUTIME_ID;
    if (result == 0 && !is_cpu_time) *time = from_ns(origin_of(clock) + to_slow(to_ns(time) - origin_of(clock)));
    return result;
}

/* rustix reads the clock of the leases without libc. Valgrind replaces its function by name; `Za` is a wildcard. */
int I_REPLACE_SONAME_FNNAME_ZZ(NONE, ZaclockZugettimeZuviaZusyscallZa)(clockid_t clock, struct timespec *time) {
    return clock_gettime(clock, time);
}

int clock_nanosleep(clockid_t clock, int flags, const struct timespec *timeout, struct timespec *left) {
    struct timespec stretched = stretch(timeout, clock, flags & TIMER_ABSTIME);
    int error = real_sleep(clock, flags, &stretched, left);
    if (error && left && !(flags & TIMER_ABSTIME)) *left = from_ns(to_ns(left) / slowdown());
    return error;
}

int epoll_wait(int epoll, struct epoll_event *events, int capacity, int timeout_ms) {
    if (timeout_ms > 0 && timeout_ms < INT_MAX / COUNT_SLOWDOWN) timeout_ms *= slowdown();
    return epoll_pwait(epoll, events, capacity, timeout_ms, NULL);
}

/* Rust's standard library and parking_lot wait for a futex through this function. */
long syscall(long number, long a, long b, long c, long d, long e, long f) {
    initialize();
    struct timespec stretched;
    int command = (int)b & FUTEX_CMD_MASK;
    if (number == SYS_futex && d && (command == FUTEX_WAIT || command == FUTEX_WAIT_BITSET)) {
        clockid_t clock = b & FUTEX_CLOCK_REALTIME ? CLOCK_REALTIME : CLOCK_MONOTONIC;
        stretched = stretch((const struct timespec *)d, clock, command == FUTEX_WAIT_BITSET);
        d = (long)&stretched;
    }
    return real_syscall(number, a, b, c, d, e, f);
}
