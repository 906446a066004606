/* Fault injection: sets the wall clock of a process, and makes its disk fail, while it runs.
 *
 * The library is loaded with LD_PRELOAD and replaces C library functions that read the time of day or
 * access files. The file TAMPERING_FILE is mapped into memory and says which faults are active.
 * Monotonic clocks are not changed.
 *
 * libfaketime offers more for clocks, but does not start together with a statically linked allocator. */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

/* The same values as in tampering.rs. */
enum { KILLED_AT_SYNC = 1, KILLED_AT_RENAME, SYNC_FAILS, READ_FAILS, SYNC_HANGS };

struct tampering {
    int64_t offset_ms;
    int32_t disk;
    /* This many calls succeed before the fault. */
    int32_t after;
};

static volatile struct tampering *faults;
static int (*real_clock_gettime)(clockid_t, struct timespec *);

__attribute__((constructor)) static void open_file(void) {
    real_clock_gettime = (int (*)(clockid_t, struct timespec *))dlsym(RTLD_NEXT, "clock_gettime");
    const char *path = getenv("TAMPERING_FILE");
    int file = path ? open(path, O_RDWR | O_CLOEXEC) : -1;
    void *at = file < 0 ? MAP_FAILED : mmap(NULL, sizeof *faults, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (at == MAP_FAILED)
        abort(); /* Without the file no fault would be injected, and the test would prove nothing. */
    close(file);
    faults = at;
}

static void shift(struct timespec *time, int64_t by_ms) {
    int64_t nanoseconds = time->tv_nsec + by_ms % 1000 * 1000000;
    time->tv_sec += by_ms / 1000;
    if (nanoseconds < 0) {
        nanoseconds += 1000000000;
        time->tv_sec -= 1;
    } else if (nanoseconds >= 1000000000) {
        nanoseconds -= 1000000000;
        time->tv_sec += 1;
    }
    time->tv_nsec = nanoseconds;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    /* Allocators call this before the constructor has run. */
    int failed = real_clock_gettime ? real_clock_gettime(clock, time) : (int)syscall(SYS_clock_gettime, clock, time);
    if (!failed && faults && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE))
        shift(time, faults->offset_ms);
    return failed;
}

int gettimeofday(struct timeval *restrict time, void *restrict zone) {
    (void)zone;
    struct timespec now;
    int failed = clock_gettime(CLOCK_REALTIME, &now);
    if (!failed)
        *time = (struct timeval){now.tv_sec, now.tv_nsec / 1000};
    return failed;
}

time_t time(time_t *also) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    if (also)
        *also = now.tv_sec;
    return now.tv_sec;
}

/* The deadline is in shifted time, but the kernel compares it with the real time. */
int pthread_cond_timedwait(pthread_cond_t *restrict condition, pthread_mutex_t *restrict mutex,
                           const struct timespec *restrict until) {
    struct timespec real_until = *until;
    if (faults)
        shift(&real_until, -faults->offset_ms);
    return pthread_cond_clockwait(condition, mutex, CLOCK_REALTIME, &real_until);
}

/* Whether this disk fault is active for the current call. */
static int has_disk_fault(int32_t fault) {
    return faults && faults->disk == fault && __atomic_fetch_sub(&faults->after, 1, __ATOMIC_RELAXED) <= 0;
}

static void maybe_kill_at(int32_t step) {
    if (has_disk_fault(step))
        kill(getpid(), SIGKILL);
}

static void maybe_hang(void) {
    while (faults && faults->disk == SYNC_HANGS)
        usleep(10000);
}

static long failed(void) {
    errno = EIO;
    return -1;
}

int fsync(int file) {
    maybe_hang();
    maybe_kill_at(KILLED_AT_SYNC);
    return (int)(has_disk_fault(SYNC_FAILS) ? failed() : syscall(SYS_fsync, file));
}

int fdatasync(int file) {
    maybe_hang();
    maybe_kill_at(KILLED_AT_SYNC);
    return (int)(has_disk_fault(SYNC_FAILS) ? failed() : syscall(SYS_fdatasync, file));
}

ssize_t pwrite64(int file, const void *bytes, size_t count, off64_t at) {
    /* Writes to files that were opened with O_DSYNC are synced too. */
    if (faults && faults->disk && fcntl(file, F_GETFL) & O_DSYNC) {
        maybe_hang();
        maybe_kill_at(KILLED_AT_SYNC);
        if (has_disk_fault(SYNC_FAILS))
            return failed();
    }
    return syscall(SYS_pwrite64, file, bytes, count, at);
}

ssize_t pwrite(int file, const void *bytes, size_t count, off_t at) {
    return pwrite64(file, bytes, count, at);
}

ssize_t pread64(int file, void *bytes, size_t count, off64_t at) {
    return has_disk_fault(READ_FAILS) ? failed() : syscall(SYS_pread64, file, bytes, count, at);
}

ssize_t pread(int file, void *bytes, size_t count, off_t at) {
    return pread64(file, bytes, count, at);
}

/* Changes of several files become effective when one of them is renamed or removed. */
int rename(const char *from, const char *to) {
    maybe_kill_at(KILLED_AT_RENAME);
    return (int)syscall(SYS_renameat2, AT_FDCWD, from, AT_FDCWD, to, 0);
}

int link(const char *from, const char *to) {
    maybe_kill_at(KILLED_AT_RENAME);
    return (int)syscall(SYS_linkat, AT_FDCWD, from, AT_FDCWD, to, 0);
}

int unlink(const char *name) {
    maybe_kill_at(KILLED_AT_RENAME);
    return (int)syscall(SYS_unlinkat, AT_FDCWD, name, 0);
}
