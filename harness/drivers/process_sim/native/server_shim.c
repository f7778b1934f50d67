/* Below a real server that stands beside the simulated world (LD_PRELOAD): its clock, its timers, its
 * chance and its TCP are the world's (harness/drivers/process_sim/native_server.py).
 *
 * The file `page` in the folder WEAKLINK_BESIDE is shared with the world. It has the time, and for
 * each process when what it waits for is over: who would wait for a time waits for ever, until the
 * world has come to that moment and sends SIGNAL (or SIGALRM for an interval timer).
 *
 * Where the server listens at an address and a port, it listens at a Unix socket in that folder, which
 * is called after them; who connects there has bound its own end to a name of the same kind. */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/auxv.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/select.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <sys/un.h>
#include <time.h>
#include <unistd.h>

#define SECOND INT64_C(1000000000)
#define MS INT64_C(1000000)
#define SLOTS 1000
#define SIGNAL (SIGRTMIN + 7)
#define BOOTED (100000 * SECOND) /* what monotonic clocks show when the world begins */

static struct page {
    volatile int64_t now, wall; /* the time, and how far the wall clock is ahead */
    volatile int64_t is_free;   /* the next one who has waited may go on */
    volatile int64_t used;      /* slots */
    volatile int64_t is_kept;   /* what is synced, in case that power is cut */
    volatile int64_t reads;     /* of the wall clock */
    volatile int64_t steps;     /* who takes the last of these is held; 0: nobody */
    volatile int64_t held;      /* for so long */
    struct { volatile int64_t pid, wait, alarm, asks; } slot[SLOTS];
} *page;
static char folder[PATH_MAX];
static int mine, owner; /* the slot of this process, and its number when it took that */
static uint64_t chance;
static __thread int is_at_work; /* on a request, and it is its turn */

static void nothing(int number) { (void)number; }

__attribute__((constructor)) static void begin(void) {
    const char *seed = getenv("WEAKLINK_CHANCE"), *world = getenv("WEAKLINK_PARENT");
    const char *given = getenv("WEAKLINK_BESIDE");
    char path[PATH_MAX + 8];
    if (!given) return;
    strncpy(folder, given, sizeof folder - 1); /* Redis writes its title over its environment */
    if (world && getppid() == atoi(world)) prctl(PR_SET_PDEATHSIG, SIGKILL);
    snprintf(path, sizeof path, "%s/page", folder);
    int fd = open(path, O_RDWR | O_CLOEXEC);
    if (fd < 0) return;
    void *at = mmap(NULL, sizeof *page, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    close(fd);
    if (at == MAP_FAILED) return;
    page = at;
    chance = seed ? strtoull(seed, NULL, 10) : 0;
    struct sigaction action = {.sa_handler = nothing};
    sigaction(SIGNAL, &action, NULL);
}

/* The slot of this process: one that was forked takes its own, and other chances. */
static int slot(void) {
    int me = getpid();
    if (owner == me) return mine;
    for (mine = 0; page->slot[mine].pid != me; mine++) {
        if (mine == SLOTS - 1) abort();
        if (__sync_bool_compare_and_swap(&page->slot[mine].pid, 0, me)) break;
    }
    for (int64_t used = page->used; used <= mine; used = page->used)
        __sync_bool_compare_and_swap(&page->used, used, mine + 1);
    owner = me;
    page->slot[mine].wait = page->slot[mine].alarm = page->slot[mine].asks = 0;
    chance = (chance + me) * UINT64_C(6364136223846793005) + UINT64_C(1442695040888963407);
    return mine;
}

/* Clocks */

int clock_gettime(clockid_t id, struct timespec *at) {
    if (!page || id == CLOCK_PROCESS_CPUTIME_ID || id == CLOCK_THREAD_CPUTIME_ID)
        return syscall(SYS_clock_gettime, id, at);
    int is_wall = id == CLOCK_REALTIME || id == CLOCK_REALTIME_COARSE;
    page->reads += is_wall;
    int64_t ns = page->now + (is_wall ? page->wall : BOOTED);
    at->tv_sec = ns / SECOND;
    at->tv_nsec = ns % SECOND;
    return 0;
}

int gettimeofday(struct timeval *restrict at, void *restrict zone) {
    struct timespec now;
    (void)zone;
    clock_gettime(CLOCK_REALTIME, &now);
    at->tv_sec = now.tv_sec;
    at->tv_usec = now.tv_nsec / 1000;
    return 0;
}

time_t time(time_t *at) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    if (at) *at = now.tv_sec;
    return now.tv_sec;
}

/* Waiting, until something happens or the time has come */

/* One process goes on at a time, or what they do to each other would differ from run to run: who has
 * waited asks for its turn, which the world gives it when all others sleep. The first one after the
 * world itself has done something need not ask. */
static void ask(void) {
    int own = slot(), error = errno;
    if (syscall(SYS_gettid) != owner || __sync_bool_compare_and_swap(&page->is_free, 1, 0)) return;
    sigset_t all_but_ours;
    pthread_sigmask(SIG_BLOCK, NULL, &all_but_ours);
    sigdelset(&all_but_ours, SIGNAL);
    page->slot[own].asks = 1;
    while (page->slot[own].asks) syscall(SYS_ppoll, NULL, 0, NULL, &all_but_ours, 8);
    errno = error;
}

#define WAIT(ns, call) ({ \
    int64_t span = (ns), due = page->now + span; \
    int own = slot(), was_at_work = is_at_work; \
    is_at_work = 0; \
    if (span >= 0) page->slot[own].wait = due; \
    long result = (call); \
    if (span >= 0 && result < 0 && errno == EINTR && page->now >= due) result = 0; \
    page->slot[own].wait = 0; \
    ask(); \
    is_at_work = was_at_work; \
    result; })

int epoll_wait(int fd, struct epoll_event *events, int size, int ms) {
    int found = syscall(SYS_epoll_pwait, fd, events, size, page ? 0 : ms, NULL, 8);
    if (!page || found || !ms) return found;
    return WAIT(ms * MS, syscall(SYS_epoll_pwait, fd, events, size, -1, NULL, 8));
}

int poll(struct pollfd *fds, nfds_t size, int ms) {
    struct timespec limit = {0};
    if (!page && ms > 0) limit = (struct timespec){ms / 1000, ms % 1000 * MS};
    int found = syscall(SYS_ppoll, fds, size, page || ms >= 0 ? &limit : NULL, NULL, 8);
    if (!page || found || !ms) return found;
    return WAIT(ms * MS, syscall(SYS_ppoll, fds, size, NULL, NULL, 8));
}

int __poll_chk(struct pollfd *fds, nfds_t size, int ms, size_t room) {
    (void)room;
    return poll(fds, size, ms);
}

int select(int size, fd_set *restrict in, fd_set *restrict out, fd_set *restrict odd,
           struct timeval *restrict limit) {
    fd_set *sets[] = {in, out, odd}, before[3];
    struct timespec none = {0};
    int64_t ns = limit ? limit->tv_sec * SECOND + limit->tv_usec * 1000 : -1;
    if (!page && ns > 0) none = (struct timespec){ns / SECOND, ns % SECOND};
    for (int i = 0; i < 3; i++)
        if (sets[i]) before[i] = *sets[i];
    int found = syscall(SYS_pselect6, size, in, out, odd, page || limit ? &none : NULL, NULL);
    if (!page || found || !ns) return found;
    for (int i = 0; i < 3; i++)
        if (sets[i]) *sets[i] = before[i];
    found = WAIT(ns, syscall(SYS_pselect6, size, in, out, odd, NULL, NULL));
    for (int i = 0; i < 3 && !found; i++) /* else they are as they were */
        if (sets[i]) FD_ZERO(sets[i]);
    return found;
}

int nanosleep(const struct timespec *span, struct timespec *left) {
    if (!page) return syscall(SYS_nanosleep, span, left);
    if (left) *left = (struct timespec){0};
    int64_t ns = span->tv_sec * SECOND + span->tv_nsec;
    return ns ? WAIT(ns, syscall(SYS_ppoll, NULL, 0, NULL, NULL, 8)) : 0;
}

int clock_nanosleep(clockid_t id, int flags, const struct timespec *span, struct timespec *left) {
    struct timespec now = {0};
    if (flags & TIMER_ABSTIME) clock_gettime(id, &now);
    int64_t ns = (span->tv_sec - now.tv_sec) * SECOND + span->tv_nsec - now.tv_nsec;
    struct timespec rest = {ns / SECOND, ns % SECOND};
    return ns > 0 && nanosleep(&rest, left) ? errno : 0;
}

int usleep(useconds_t us) {
    struct timespec span = {us / 1000000, us % 1000000 * 1000};
    return nanosleep(&span, NULL);
}

unsigned sleep(unsigned seconds) {
    struct timespec span = {seconds, 0};
    return nanosleep(&span, NULL) ? 1 : 0;
}

int sem_wait(sem_t *semaphore) {
    static int (*real)(sem_t *);
    if (!real) real = dlsym(RTLD_NEXT, "sem_wait");
    if (!page) return real(semaphore);
    return sem_trywait(semaphore) ? WAIT(-1, real(semaphore)) : 0;
}

pid_t fork(void) {
    static pid_t (*real)(void);
    if (!real) real = dlsym(RTLD_NEXT, "fork");
    pid_t child = real();
    if (!child && page) ask();
    return child;
}

/* Threads that tidy up now and then (those of jemalloc) do so when they are asked. */
int pthread_cond_timedwait(pthread_cond_t *restrict cond, pthread_mutex_t *restrict mutex,
                           const struct timespec *restrict until) {
    static int (*real)(pthread_cond_t *, pthread_mutex_t *, const struct timespec *);
    if (page) return pthread_cond_wait(cond, mutex);
    if (!real) real = dlsym(RTLD_NEXT, "pthread_cond_timedwait");
    return real(cond, mutex, until);
}

int setitimer(__itimer_which_t which, const struct itimerval *restrict new,
              struct itimerval *restrict old) {
    if (!page || which != ITIMER_REAL) return syscall(SYS_setitimer, which, new, old);
    int64_t ns = new->it_value.tv_sec * SECOND + new->it_value.tv_usec * 1000;
    if (old) *old = (struct itimerval){0};
    page->slot[slot()].alarm = ns ? page->now + ns : 0;
    return 0;
}

/* Being held. A busy machine takes the processor away from a process in the middle of a statement, and
 * others go on. Here that can happen at each step of the work on a request. A step is a copy that the
 * program itself makes into its own memory, of which there are hundreds in a statement. Copies of
 * libraries do not count: how many there are may depend on the processor. Nor do those into shared
 * memory: others may wait for their end without ever sleeping. But after one of these the server has
 * changed something that others see, such as a row or its lock. So the next step counts for more. */

enum { AFTER_A_CHANGE = 100 };

ssize_t recv(int fd, void *into, size_t size, int flags) {
    ssize_t got = syscall(SYS_recvfrom, fd, into, size, flags, NULL, NULL);
    is_at_work = page && got > 0;
    return got;
}

static int is_own(const void *at) { /* the program lies before its heap, all else elsewhere */
    static uintptr_t first;
    if (!first) first = getauxval(AT_PHDR);
    return (uintptr_t)at >= first && at < sbrk(0);
}

static void hold(void) {
    int error = errno;
    sigset_t all_but_ours; /* who does not run hears of signals later */
    sigfillset(&all_but_ours);
    sigdelset(&all_but_ours, SIGNAL);
    WAIT(page->held, syscall(SYS_ppoll, NULL, 0, NULL, &all_but_ours, 8));
    errno = error;
}

static void step(const void *to) {
    static int64_t counts = 1;
    if (!is_own(to)) {
        if (to < __builtin_frame_address(0)) counts = AFTER_A_CHANGE; /* it is not the stack */
        return;
    }
    page->steps = page->steps > counts ? page->steps - counts : 0;
    counts = 1;
    if (!page->steps) hold();
}

void *memcpy(void *to, const void *from, size_t size) {
    static void *(*volatile move)(void *, const void *, size_t) = memmove; /* or it is made memcpy */
    if (is_at_work && page->steps && is_own(__builtin_return_address(0))) step(to);
    return move(to, from, size);
}

/* Chance */

static void fill(unsigned char *bytes, size_t size) {
    slot();
    while (size--) {
        chance ^= chance << 13;
        chance ^= chance >> 7;
        chance ^= chance << 17;
        *bytes++ = chance >> 24;
    }
}

ssize_t getrandom(void *bytes, size_t size, unsigned flags) {
    if (!page) return syscall(SYS_getrandom, bytes, size, flags);
    fill(bytes, size);
    return size;
}

int RAND_bytes(unsigned char *bytes, int size) { return getrandom(bytes, size, 0) == size; }

int RAND_status(void) { return 1; }

static int is_chance(const char *path) {
    return page && (!strcmp(path, "/dev/urandom") || !strcmp(path, "/dev/random"));
}

static int chances(void) { /* a file with as many as anybody reads at a time */
    unsigned char bytes[4096];
    int fd = memfd_create("random", MFD_CLOEXEC);
    fill(bytes, sizeof bytes);
    if (write(fd, bytes, sizeof bytes) < 0) return -1;
    lseek(fd, 0, SEEK_SET);
    return fd;
}

#define OPEN(name) \
    int name(const char *path, int flags, ...) { \
        va_list rest; \
        va_start(rest, flags); \
        mode_t mode = flags & (O_CREAT | __O_TMPFILE) ? va_arg(rest, mode_t) : 0; \
        va_end(rest); \
        return is_chance(path) ? chances() : syscall(SYS_openat, AT_FDCWD, path, flags, mode); \
    }
OPEN(open)
OPEN(open64)

/* Who does not find the processor there does not take its own clock for the time. */
static int is_processor(const char *path) { return page && !strcmp(path, "/proc/cpuinfo"); }

#define FOPEN(name) \
    FILE *name(const char *restrict path, const char *restrict mode) { \
        static FILE *(*real)(const char *, const char *); \
        if (is_chance(path)) return fdopen(chances(), mode); \
        if (!real) real = dlsym(RTLD_NEXT, #name); \
        return real(is_processor(path) ? "/dev/null" : path, mode); \
    }
FOPEN(fopen)
FOPEN(fopen64)

/* Files. What was written outlives a kill. What was synced is listed for the world, whose disk it is
 * that has to keep it when power is cut. */

int fsync(int fd) {
    char link[40], path[PATH_MAX + 1], list[PATH_MAX + 8];
    if (!page) return syscall(SYS_fsync, fd);
    if (!page->is_kept) return 0;
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    ssize_t size = readlink(link, path, PATH_MAX);
    snprintf(list, sizeof list, "%s/synced", folder);
    int to = open(list, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
    if (size < 0 || to < 0) return -1;
    path[size++] = '\n';
    int failed = write(to, path, size) != size;
    close(to);
    return -failed;
}

int fdatasync(int fd) { return fsync(fd); }

/* Shared memory lies in the folder, too, where it ends with the world. */
static void inside(char *path, const char *name) {
    const char *where = page ? folder : "/dev/shm";
    snprintf(path, PATH_MAX, "%.3000s/%.255s", where, name + (*name == '/'));
}

int shm_open(const char *name, int flags, mode_t mode) {
    char path[PATH_MAX];
    inside(path, name);
    return open(path, flags | O_CLOEXEC | O_NOFOLLOW, mode);
}

int shm_unlink(const char *name) {
    char path[PATH_MAX];
    inside(path, name);
    return unlink(path);
}

/* Connections */

/* What a name stands for: "/tmp/.../127.0.0.1:6379". */
static int shown(const struct sockaddr_un *name, struct sockaddr *address, socklen_t *size) {
    const char *last = strrchr(name->sun_path, '/'), *colon = last ? strchr(last, ':') : NULL;
    struct sockaddr_in it = {.sin_family = AF_INET};
    char host[INET_ADDRSTRLEN] = "";
    if (!colon || colon - last > INET_ADDRSTRLEN) return 0;
    memcpy(host, last + 1, colon - last - 1);
    it.sin_port = htons(atoi(colon + 1));
    if (inet_pton(AF_INET, host, &it.sin_addr) != 1) return 0;
    memcpy(address, &it, *size < sizeof it ? *size : sizeof it);
    *size = sizeof it;
    return 1;
}

#define NAMED(call) ({ \
    struct sockaddr_un name = {0}; \
    socklen_t length = sizeof name - 1; \
    long result = (call); \
    if (result >= 0 && address && !(name.sun_family == AF_UNIX && shown(&name, address, size))) { \
        memcpy(address, &name, *size < length ? *size : length); \
        *size = length; \
    } \
    result; })

int accept4(int fd, struct sockaddr *restrict address, socklen_t *restrict size, int flags) {
    return NAMED(syscall(SYS_accept4, fd, &name, &length, flags));
}

int accept(int fd, struct sockaddr *restrict address, socklen_t *restrict size) {
    return accept4(fd, address, size, 0);
}

int getsockname(int fd, struct sockaddr *restrict address, socklen_t *restrict size) {
    return NAMED(syscall(SYS_getsockname, fd, &name, &length));
}

int getpeername(int fd, struct sockaddr *restrict address, socklen_t *restrict size) {
    return NAMED(syscall(SYS_getpeername, fd, &name, &length));
}

static int is_tcp(int fd, const struct sockaddr *address) {
    int type = 0;
    socklen_t size = sizeof type;
    getsockopt(fd, SOL_SOCKET, SO_TYPE, &type, &size);
    return page && type == SOCK_STREAM && address->sa_family != AF_UNIX;
}

int bind(int fd, const struct sockaddr *address, socklen_t size) {
    if (!is_tcp(fd, address)) return syscall(SYS_bind, fd, address, size);
    if (address->sa_family != AF_INET) return errno = EADDRNOTAVAIL, -1;
    const struct sockaddr_in *it = (const void *)address;
    struct sockaddr_un name = {.sun_family = AF_UNIX};
    char host[INET_ADDRSTRLEN];
    inet_ntop(AF_INET, &it->sin_addr, host, sizeof host);
    size_t room = sizeof name.sun_path;
    if (snprintf(name.sun_path, room, "%s/%s:%d", folder, host, ntohs(it->sin_port)) >= (int)room)
        return errno = ENAMETOOLONG, -1;
    int flags = fcntl(fd, F_GETFL), closes = fcntl(fd, F_GETFD);
    int local = socket(AF_UNIX, SOCK_STREAM, 0);
    if (local < 0 || dup2(local, fd) < 0) return -1;
    close(local);
    fcntl(fd, F_SETFL, flags);
    fcntl(fd, F_SETFD, closes);
    return syscall(SYS_bind, fd, &name, sizeof name);
}

int connect(int fd, const struct sockaddr *address, socklen_t size) {
    if (is_tcp(fd, address)) return errno = ENETUNREACH, -1; /* nothing leaves the simulation */
    return syscall(SYS_connect, fd, address, size);
}

int setsockopt(int fd, int level, int option, const void *value, socklen_t size) {
    long result = syscall(SYS_setsockopt, fd, level, option, value, size);
    return page && level == IPPROTO_TCP ? 0 : result; /* of which Unix sockets have none */
}
