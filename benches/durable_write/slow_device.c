// A file in memory that takes a fixed time for each write, mounted with FUSE over an existing file of the same size.
//
//   slow_device FILE MICROSECONDS
//
// Behind a loop device it is a drive with a protected write cache: one request at a time, and a flush returns at once.
// Unlike a delay of each fsync, it also charges for the requests that the file system adds, such as journal commits.

#define _GNU_SOURCE
#define FUSE_USE_VERSION 31
#include <err.h>
#include <errno.h>
#include <fuse3/fuse.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <time.h>

enum { SECOND = 1000000000 };

static struct stat attributes;
static char *content;
static long delay_ns;

// The part of a request that is within the file.
static size_t clamp(size_t length, off_t offset) {
    size_t left = offset < attributes.st_size ? attributes.st_size - offset : 0;
    return length < left ? length : left;
}

static void *start(struct fuse_conn_info *, struct fuse_config *config) {
    config->direct_io = 1;
    return NULL;
}

static int describe(const char *, struct stat *result, struct fuse_file_info *) {
    *result = attributes;
    return 0;
}

static int read_bytes(const char *, char *bytes, size_t length, off_t offset, struct fuse_file_info *) {
    length = clamp(length, offset);
    memcpy(bytes, content + offset, length);
    return length;
}

static int write_bytes(const char *, const char *bytes, size_t length, off_t offset, struct fuse_file_info *) {
    if (clamp(length, offset) < length) return -ENOSPC;
    struct timespec end;
    clock_gettime(CLOCK_MONOTONIC, &end);
    end.tv_sec += (end.tv_nsec + delay_ns) / SECOND;
    end.tv_nsec = (end.tv_nsec + delay_ns) % SECOND;
    memcpy(content + offset, bytes, length);
    while (clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &end, NULL) == EINTR) {}
    return length;
}

int main(int count, char **arguments) {
    if (count != 3) errx(2, "usage: slow_device FILE MICROSECONDS");
    if (stat(arguments[1], &attributes)) err(1, "cannot read the size of %s", arguments[1]);
    delay_ns = atol(arguments[2]) * 1000;
    content = mmap(NULL, attributes.st_size, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
    if (content == MAP_FAILED) err(1, "cannot allocate the content");
    // The default timer slack would add up to 50 µs.
    prctl(PR_SET_TIMERSLACK, 1UL);
    struct fuse_operations operations = {.init = start, .getattr = describe, .read = read_bytes, .write = write_bytes};
    // In the foreground, on one thread.
    char *options[] = {arguments[0], "-f", "-s", arguments[1], NULL};
    return fuse_main(4, options, &operations, NULL);
}
