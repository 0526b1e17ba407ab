// An LD_PRELOAD library that slows down fsync, fdatasync, and pwrite on a file opened with O_DSYNC.
//
//   FSYNC_EXTRA_US  time added to each call
//   FSYNC_MIN_US    the least time that a call takes
//
// The calling thread sleeps after the real call. Concurrent calls overlap, as on a network volume.

#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum { SECOND = 1000000000 };

static int64_t extra_ns, min_ns;

static int64_t setting(const char *name) {
    const char *microseconds = getenv(name);
    return microseconds ? atoll(microseconds) * 1000 : 0;
}

__attribute__((constructor)) static void configure(void) {
    extra_ns = setting("FSYNC_EXTRA_US");
    min_ns = setting("FSYNC_MIN_US");
}

static int64_t now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return (int64_t)time.tv_sec * SECOND + time.tv_nsec;
}

// Returns the result of a call that began at `start`, once its time has passed.
static long delayed(int64_t start, long result) {
    static __thread int is_precise;
    int error = errno;
    // The default timer slack would add up to 50 µs.
    if (!is_precise) is_precise = prctl(PR_SET_TIMERSLACK, 1UL) == 0;
    int64_t end = now() + extra_ns;
    if (end < start + min_ns) end = start + min_ns;
    struct timespec deadline = {end / SECOND, end % SECOND};
    while (clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &deadline, NULL) == EINTR) {}
    errno = error;
    return result;
}

int fsync(int fd) {
    int64_t start = now();
    return delayed(start, syscall(SYS_fsync, fd));
}

int fdatasync(int fd) {
    int64_t start = now();
    return delayed(start, syscall(SYS_fdatasync, fd));
}

ssize_t pwrite64(int fd, const void *bytes, size_t length, off64_t offset) {
    int64_t start = now();
    long written = syscall(SYS_pwrite64, fd, bytes, length, offset);
    return written > 0 && (fcntl(fd, F_GETFL) & O_DSYNC) ? delayed(start, written) : written;
}
