/* The worst timing of a start, for LD_PRELOAD. The disk stalls just before the end of a large snapshot, so the node
 * measures its memory while it holds data that is not in its state yet. The next measurement then stalls too. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#define LARGE_BYTES (64 << 20)
#define DISK_STALL_SECONDS 2
#define MEASUREMENT_STALL_SECONDS 6

static atomic_bool stalls_next_measurement;

static int is_end_of_snapshot(int file, size_t count, off64_t offset) {
    struct stat status;
    if (fstat(file, &status) != 0 || status.st_size < LARGE_BYTES)
        return 0;
    char link[64], path[4096] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    off64_t mark = status.st_size / 100 * 97;
    return offset <= mark && mark < offset + (off64_t)count && readlink(link, path, sizeof path - 1) > 0 &&
           strstr(path, "/snapshots/");
}

ssize_t pread64(int file, void *bytes, size_t count, off64_t offset) {
    if (is_end_of_snapshot(file, count, offset)) {
        sleep(DISK_STALL_SECONDS);
        stalls_next_measurement = 1;
        sleep(1);
    }
    return syscall(SYS_pread64, file, bytes, count, offset);
}

int open64(const char *path, int flags, ...) {
    va_list arguments;
    va_start(arguments, flags);
    mode_t mode = (flags & O_CREAT) || (flags & O_TMPFILE) == O_TMPFILE ? va_arg(arguments, mode_t) : 0;
    va_end(arguments);
    if (strcmp(path, "/proc/self/status") == 0 && atomic_exchange(&stalls_next_measurement, 0))
        sleep(MEASUREMENT_STALL_SECONDS);
    return syscall(SYS_openat, AT_FDCWD, path, flags, mode);
}
