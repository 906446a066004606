/* Adds the latency of a network disk to a process. The library is loaded with LD_PRELOAD.
 *
 * A read that misses the page cache waits READ_MICROSECONDS. A sync, and a write to a file that was opened with
 * O_DSYNC, waits SYNC_MICROSECONDS. Any number of them wait at the same time, as on such a disk. */

#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

static long read_microseconds, sync_microseconds;

static long setting(const char *name) {
    const char *value = getenv(name);
    return value ? atol(value) : 0;
}

__attribute__((constructor)) static void read_settings(void) {
    read_microseconds = setting("READ_MICROSECONDS");
    sync_microseconds = setting("SYNC_MICROSECONDS");
}

static void wait_for(long microseconds) {
    struct timespec left = {microseconds / 1000000, microseconds % 1000000 * 1000};
    while (microseconds > 0 && nanosleep(&left, &left) != 0 && errno == EINTR) {
    }
}

ssize_t pread64(int file, void *buffer, size_t count, off64_t offset) {
    struct iovec part = {buffer, count};
    ssize_t cached = preadv64v2(file, &part, 1, offset, RWF_NOWAIT);
    if (cached == (ssize_t)count || cached == 0) return cached;
    /* A short read may also have reached the end of the file. */
    struct stat status;
    int has_missed = cached > 0 ? fstat(file, &status) == 0 && offset + cached < status.st_size : errno == EAGAIN;
    if (has_missed) wait_for(read_microseconds);
    return syscall(SYS_pread64, file, buffer, count, offset);
}

ssize_t pread(int file, void *buffer, size_t count, off_t offset) { return pread64(file, buffer, count, offset); }

ssize_t pwrite64(int file, const void *buffer, size_t count, off64_t offset) {
    if (sync_microseconds > 0 && (fcntl(file, F_GETFL) & O_DSYNC)) wait_for(sync_microseconds);
    return syscall(SYS_pwrite64, file, buffer, count, offset);
}

ssize_t pwrite(int file, const void *buffer, size_t count, off_t offset) {
    return pwrite64(file, buffer, count, offset);
}

int fsync(int file) {
    wait_for(sync_microseconds);
    return syscall(SYS_fsync, file);
}

int fdatasync(int file) {
    wait_for(sync_microseconds);
    return syscall(SYS_fdatasync, file);
}
