/* A slow disk for one process, loaded with LD_PRELOAD: while the file in SLOW_DISK_SWITCH exists, every fsync and every
 * write to a file opened with O_DSYNC takes DELAY_MS longer. Unlike a throttled block device, it needs no cgroup. */
#ifndef DELAY_MS
#define DELAY_MS 300
#endif
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static void delay(void) {
    const char *path = getenv("SLOW_DISK_SWITCH");
    if (path && access(path, F_OK) == 0)
        usleep(DELAY_MS * 1000);
}

int fsync(int file) {
    delay();
    return syscall(SYS_fsync, file);
}

int fdatasync(int file) {
    delay();
    return syscall(SYS_fdatasync, file);
}

ssize_t pwrite64(int file, const void *bytes, size_t count, off64_t offset) {
    if (fcntl(file, F_GETFL) & O_DSYNC)
        delay();
    return syscall(SYS_pwrite64, file, bytes, count, offset);
}
