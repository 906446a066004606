// Replaces the functions of the C library that would make runs differ. Their symbols are weak in
// the library, so a program can replace them. Each run has its own thread, which is named after its
// seed.
//
// - getrandom becomes a generator that is seeded with the name of the calling thread. Rust's
//   standard library seeds its hash maps with it, and some crates seed their own generators.
// - clock_gettime always returns the same time in a run. Nodes and clients use tokio's clock, but
//   h2 reads the real one, to forget the streams that were reset more than a second ago.

#define _GNU_SOURCE
#include <stddef.h>
#include <stdint.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/types.h>
#include <time.h>
#include <unistd.h>

static _Thread_local uint64_t state;

static uint64_t name_of_thread(void) {
    char name[17] = {0};
    uint64_t hash = 0xcbf29ce484222325;
    prctl(PR_GET_NAME, name, 0, 0, 0);
    for (const char *letter = name; *letter; letter++) {
        hash = (hash ^ (uint8_t)*letter) * 0x100000001b3;
    }
    return hash;
}

// SplitMix64.
static uint64_t next(void) {
    uint64_t mixed = (state += 0x9e3779b97f4a7c15);
    mixed = (mixed ^ (mixed >> 30)) * 0xbf58476d1ce4e5b9;
    mixed = (mixed ^ (mixed >> 27)) * 0x94d049bb133111eb;
    return mixed ^ (mixed >> 31);
}

ssize_t getrandom(void *buffer, size_t length, unsigned int flags) {
    (void)flags;
    if (state == 0) {
        state = name_of_thread();
    }
    for (size_t at = 0; at < length; at++) {
        ((uint8_t *)buffer)[at] = (uint8_t)next();
    }
    return (ssize_t)length;
}

// Whether this is the thread of a run. New threads get their name only after they have started.
static int is_run(void) {
    static _Thread_local int known;
    if (!known) {
        char name[17] = {0};
        prctl(PR_GET_NAME, name, 0, 0, 0);
        known = name[0] >= '0' && name[0] <= '9';
    }
    return known;
}

int clock_gettime(clockid_t id, struct timespec *now) {
    if (!is_run()) {
        return (int)syscall(SYS_clock_gettime, id, now);
    }
    now->tv_sec = 0;
    now->tv_nsec = 0;
    return 0;
}
