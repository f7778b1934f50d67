/* A wall clock that jumps, for a process that is not ours: preloaded (LD_PRELOAD), it adds to what
 * clock_gettime, gettimeofday and time say of real time what the control file named by
 * WEAKLINK_CLOCK says. Words of 8 bytes: offset, delta, period (ns; with a period the clock is
 * `delta` ahead in every second one of the machine's monotonic time). The next two are written here,
 * as the proof: how often the clock was read, and how far off it was the last time. Monotonic clocks
 * are left alone, so that whoever waits waits for as long as ever. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

enum { OFFSET, DELTA, PERIOD, READS, OFF, WORDS };
#define SECOND INT64_C(1000000000)

typedef int (*gettime)(clockid_t, struct timespec *);
static volatile int64_t *words;

static int true_time(clockid_t id, struct timespec *at) {
    static gettime real;
    if (!real) real = (gettime)dlsym(RTLD_NEXT, "clock_gettime");
    return real(id, at);
}

__attribute__((constructor)) static void open_file(void) {
    const char *path = getenv("WEAKLINK_CLOCK");
    int fd = path ? open(path, O_RDWR | O_CLOEXEC) : -1;
    struct stat status;
    if (fd < 0) return;
    if (!fstat(fd, &status) && status.st_size >= (off_t)(WORDS * sizeof *words)) {
        void *at = mmap(NULL, WORDS * sizeof *words, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
        if (at != MAP_FAILED) words = at;
    }
    close(fd);
}

static int shown(clockid_t id, struct timespec *at) {
    int failed = true_time(id, at);
    if (failed || !words) return failed;
    int64_t off = words[OFFSET], period = words[PERIOD];
    if (period > 0) {
        struct timespec mono;
        true_time(CLOCK_MONOTONIC, &mono);
        if ((mono.tv_sec * SECOND + mono.tv_nsec) / period % 2) off += words[DELTA];
    }
    int64_t ns = at->tv_nsec + off % SECOND;
    at->tv_sec += off / SECOND + (ns >= SECOND) - (ns < 0);
    at->tv_nsec = ns + (ns < 0 ? SECOND : 0) - (ns >= SECOND ? SECOND : 0);
    words[OFF] = off;
    __atomic_fetch_add((int64_t *)&words[READS], 1, __ATOMIC_RELAXED);
    return 0;
}

int clock_gettime(clockid_t id, struct timespec *at) {
    int is_wall = id == CLOCK_REALTIME || id == CLOCK_REALTIME_COARSE;
    return is_wall ? shown(id, at) : true_time(id, at);
}

int gettimeofday(struct timeval *restrict at, void *restrict zone) {
    struct timespec now;
    (void)zone;
    if (!at || shown(CLOCK_REALTIME, &now)) return at ? -1 : 0;
    at->tv_sec = now.tv_sec;
    at->tv_usec = now.tv_nsec / 1000;
    return 0;
}

time_t time(time_t *at) {
    struct timespec now;
    if (shown(CLOCK_REALTIME, &now)) return -1;
    if (at) *at = now.tv_sec;
    return now.tv_sec;
}
