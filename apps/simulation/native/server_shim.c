/* An LD_PRELOAD shim for native servers. It redirects their clock, timers, randomness and TCP
 * connections to the simulator (apps/simulation/native_server.py).
 *
 * The file `page` in the directory $WEAKLINK_SERVER_SHIM is shared with the simulator. It holds
 * the time, and the deadlines of each process. A timed wait blocks indefinitely, until the
 * simulator reaches the deadline and sends WAKE_SIGNAL, or SIGALRM for an interval timer.
 * While the server runs, the simulator waits on a futex in the page. server_page.py has its side.
 *
 * A listening TCP socket is replaced by a Unix socket in that directory, named ADDRESS:PORT.
 * Each client binds its end to a name of the same form. */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/futex.h>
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
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <sys/un.h>
#include <time.h>
#include <unistd.h>

#define SECOND INT64_C(1000000000)
#define MS INT64_C(1000000)
#define SLOT_COUNT 1000
#define WAKE_SIGNAL (SIGRTMIN + 7)
#define MONOTONIC_BASE_NS (100000 * SECOND) /* The initial value of monotonic clocks. */

static struct page {
    volatile int64_t now, wall_offset; /* Simulated time, and the wall clock's offset. */
    volatile int64_t is_free;   /* The next process to wake needs no turn. */
    volatile int64_t used_slots;      /* The number of slots in use. */
    volatile int64_t clock_reads;     /* Reads of the wall clock. */
    volatile int64_t steps;     /* Steps until a process is suspended. 0: never. */
    volatile int64_t suspend_ns;      /* The length of that suspension. */
    volatile int64_t binds;     /* The number of TCP sockets that have been bound. */
    volatile int64_t has_options;     /* The file `options` has new lines. */
    volatile int64_t skips_turns;     /* No simulator grants turns (initial_data.py). */
    volatile int32_t sleeps;    /* A futex: how often a thread has been about to sleep. */
    struct { volatile int64_t pid, wake_at, alarm_at, wants_turn; } slots[SLOT_COUNT];
} *page;
static char shim_dir[PATH_MAX];
static char sync_list[PATH_MAX]; /* Empty unless the plan has disk faults. */
static int slot_index, slot_pid; /* This process's slot, and the PID that claimed it. */
static uint64_t rng_state;
static __thread int in_request; /* It is processing a request, and has the turn. */

static void ignore_signal(int signum) { (void)signum; }

__attribute__((constructor)) static void initialize(void) {
    const char *seed = getenv("WEAKLINK_RANDOM"), *parent = getenv("WEAKLINK_PARENT");
    const char *directory = getenv("WEAKLINK_SERVER_SHIM");
    char path[PATH_MAX + 8];
    if (!directory) return;
    strncpy(shim_dir, directory, sizeof shim_dir - 1); /* Redis overwrites its environment. */
    strncpy(sync_list, getenv("WEAKLINK_SYNCED") ?: "", sizeof sync_list - 1);
    if (parent && getppid() == atoi(parent)) prctl(PR_SET_PDEATHSIG, SIGKILL);
    snprintf(path, sizeof path, "%s/page", shim_dir);
    int fd = open(path, O_RDWR | O_CLOEXEC);
    if (fd < 0) return;
    void *mapping = mmap(NULL, sizeof *page, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    close(fd);
    if (mapping == MAP_FAILED) return;
    page = mapping;
    rng_state = seed ? strtoull(seed, NULL, 10) : 0;
    struct sigaction action = {.sa_handler = ignore_signal};
    sigaction(WAKE_SIGNAL, &action, NULL);
}

/* Return this process's slot. A forked child claims a new slot and gets a new random stream. */
static int get_slot(void) {
    int pid = getpid();
    if (slot_pid == pid) return slot_index;
    for (slot_index = 0; page->slots[slot_index].pid != pid; slot_index++) {
        if (slot_index == SLOT_COUNT - 1) abort();
        if (__sync_bool_compare_and_swap(&page->slots[slot_index].pid, 0, pid)) break;
    }
    for (int64_t used = page->used_slots; used <= slot_index; used = page->used_slots)
        __sync_bool_compare_and_swap(&page->used_slots, used, slot_index + 1);
    slot_pid = pid;
    page->slots[slot_index].wake_at = page->slots[slot_index].alarm_at =
        page->slots[slot_index].wants_turn = 0;
    rng_state = (rng_state + pid) * UINT64_C(6364136223846793005) + UINT64_C(1442695040888963407);
    return slot_index;
}

/* Clocks */

int clock_gettime(clockid_t id, struct timespec *out) {
    if (!page || id == CLOCK_PROCESS_CPUTIME_ID || id == CLOCK_THREAD_CPUTIME_ID)
        return syscall(SYS_clock_gettime, id, out);
    int is_wall = id == CLOCK_REALTIME || id == CLOCK_REALTIME_COARSE;
    page->clock_reads += is_wall;
    int64_t ns = page->now + (is_wall ? page->wall_offset : MONOTONIC_BASE_NS);
    out->tv_sec = ns / SECOND;
    out->tv_nsec = ns % SECOND;
    return 0;
}

/* The C name differs, because the prototype of gettimeofday changed in glibc 2.31. */
int shim_gettimeofday(struct timeval *restrict, void *restrict) __asm__("gettimeofday");
int shim_gettimeofday(struct timeval *restrict out, void *restrict zone) {
    struct timespec now;
    (void)zone;
    clock_gettime(CLOCK_REALTIME, &now);
    out->tv_sec = now.tv_sec;
    out->tv_usec = now.tv_nsec / 1000;
    return 0;
}

time_t time(time_t *out) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    if (out) *out = now.tv_sec;
    return now.tv_sec;
}

/* Blocking calls */

/* Tell the simulator that this thread is about to sleep, so the server may have become idle. */
static void announce_sleep(void) {
    __sync_fetch_and_add(&page->sleeps, 1);
    syscall(SYS_futex, &page->sleeps, FUTEX_WAKE, 1, NULL, NULL, 0);
}

/* Wait for this process's turn. Only one process runs at a time, or their interactions would
 * vary between runs. After a blocking call, a process requests its turn, and the simulator
 * grants it when all others are asleep. The first process to wake after an action of the
 * simulator continues without a request. */
static void wait_for_turn(void) {
    int own_slot = get_slot(), saved_errno = errno;
    if (page->skips_turns || syscall(SYS_gettid) != slot_pid) return;
    if (__sync_bool_compare_and_swap(&page->is_free, 1, 0)) return;
    sigset_t mask;
    pthread_sigmask(SIG_BLOCK, NULL, &mask);
    sigdelset(&mask, WAKE_SIGNAL);
    page->slots[own_slot].wants_turn = 1;
    while (page->slots[own_slot].wants_turn) {
        announce_sleep();
        syscall(SYS_ppoll, NULL, 0, NULL, &mask, 8);
    }
    errno = saved_errno;
}

#define WAIT(ns, call) ({ \
    int64_t wait_ns = (ns), deadline = page->now + wait_ns; \
    int own_slot = get_slot(), was_in_request = in_request; \
    in_request = 0; \
    if (wait_ns >= 0) page->slots[own_slot].wake_at = deadline; \
    announce_sleep(); \
    long result = (call); \
    if (wait_ns >= 0 && result < 0 && errno == EINTR && page->now >= deadline) result = 0; \
    page->slots[own_slot].wake_at = 0; \
    wait_for_turn(); \
    in_request = was_in_request; \
    result; })

int epoll_wait(int fd, struct epoll_event *events, int size, int ms) {
    int ready = syscall(SYS_epoll_pwait, fd, events, size, page ? 0 : ms, NULL, 8);
    if (!page || ready || !ms) return ready;
    return WAIT(ms * MS, syscall(SYS_epoll_pwait, fd, events, size, -1, NULL, 8));
}

int poll(struct pollfd *fds, nfds_t size, int ms) {
    struct timespec timeout = {0};
    if (!page && ms > 0) timeout = (struct timespec){ms / 1000, ms % 1000 * MS};
    int ready = syscall(SYS_ppoll, fds, size, page || ms >= 0 ? &timeout : NULL, NULL, 8);
    if (!page || ready || !ms) return ready;
    return WAIT(ms * MS, syscall(SYS_ppoll, fds, size, NULL, NULL, 8));
}

int __poll_chk(struct pollfd *fds, nfds_t size, int ms, size_t capacity) {
    (void)capacity;
    return poll(fds, size, ms);
}

int select(int size, fd_set *restrict in, fd_set *restrict out, fd_set *restrict except,
           struct timeval *restrict timeout) {
    fd_set *sets[] = {in, out, except}, before[3];
    struct timespec immediate = {0};
    int64_t ns = timeout ? timeout->tv_sec * SECOND + timeout->tv_usec * 1000 : -1;
    if (!page && ns > 0) immediate = (struct timespec){ns / SECOND, ns % SECOND};
    for (int i = 0; i < 3; i++)
        if (sets[i]) before[i] = *sets[i];
    int ready = syscall(SYS_pselect6, size, in, out, except,
                        page || timeout ? &immediate : NULL, NULL);
    if (!page || ready || !ns) return ready;
    for (int i = 0; i < 3; i++)
        if (sets[i]) *sets[i] = before[i];
    ready = WAIT(ns, syscall(SYS_pselect6, size, in, out, except, NULL, NULL));
    for (int i = 0; i < 3 && !ready; i++) /* An interrupted call leaves the sets unchanged. */
        if (sets[i]) FD_ZERO(sets[i]);
    return ready;
}

int nanosleep(const struct timespec *duration, struct timespec *remaining) {
    if (!page) return syscall(SYS_nanosleep, duration, remaining);
    if (remaining) *remaining = (struct timespec){0};
    int64_t ns = duration->tv_sec * SECOND + duration->tv_nsec;
    return ns ? WAIT(ns, syscall(SYS_ppoll, NULL, 0, NULL, NULL, 8)) : 0;
}

int clock_nanosleep(clockid_t id, int flags, const struct timespec *duration,
                    struct timespec *remaining) {
    struct timespec now = {0};
    if (flags & TIMER_ABSTIME) clock_gettime(id, &now);
    int64_t ns = (duration->tv_sec - now.tv_sec) * SECOND + duration->tv_nsec - now.tv_nsec;
    struct timespec rest = {ns / SECOND, ns % SECOND};
    return ns > 0 && nanosleep(&rest, remaining) ? errno : 0;
}

int usleep(useconds_t us) {
    struct timespec duration = {us / 1000000, us % 1000000 * 1000};
    return nanosleep(&duration, NULL);
}

unsigned sleep(unsigned seconds) {
    struct timespec duration = {seconds, 0};
    return nanosleep(&duration, NULL) ? 1 : 0;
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
    if (!child && page) wait_for_turn();
    return child;
}

/* Background threads, such as jemalloc's, never time out. They run only when signaled. */
int pthread_cond_timedwait(pthread_cond_t *restrict cond, pthread_mutex_t *restrict mutex,
                           const struct timespec *restrict deadline) {
    static int (*real)(pthread_cond_t *, pthread_mutex_t *, const struct timespec *);
    if (page) return pthread_cond_wait(cond, mutex);
    /* dlsym may find an older version, which expects another layout of the condition. */
    if (!real) real = dlvsym(RTLD_NEXT, "pthread_cond_timedwait", "GLIBC_2.3.2");
    if (!real) real = dlsym(RTLD_NEXT, "pthread_cond_timedwait");
    return real(cond, mutex, deadline);
}

int setitimer(__itimer_which_t which, const struct itimerval *restrict new,
              struct itimerval *restrict old) {
    if (!page || which != ITIMER_REAL) return syscall(SYS_setitimer, which, new, old);
    int64_t ns = new->it_value.tv_sec * SECOND + new->it_value.tv_usec * 1000;
    if (old) *old = (struct itimerval){0};
    page->slots[get_slot()].alarm_at = ns ? page->now + ns : 0;
    return 0;
}

/* Suspension. On a busy machine, a process can be descheduled in the middle of a statement while
 * others continue. Here that can happen at each step of a request.
 *
 * A step is a memcpy by the executable into its private memory; a statement has hundreds. Copies
 * by libraries do not count, because their number may depend on the CPU. Copies into shared
 * memory do not count either, because other processes may spin until they finish. However, such
 * a copy has changed something that others see, such as a row or its lock, so the next step has
 * a higher weight. */

enum { SHARED_WRITE_WEIGHT = 100 };

ssize_t recv(int fd, void *buf, size_t size, int flags) {
    ssize_t received = syscall(SYS_recvfrom, fd, buf, size, flags, NULL, NULL);
    in_request = page && received > 0;
    return received;
}

static int is_private(const void *address) { /* The executable or its heap, which follows it. */
    static uintptr_t start;
    if (!start) start = getauxval(AT_PHDR);
    return (uintptr_t)address >= start && address < sbrk(0);
}

static void suspend(void) {
    int saved_errno = errno;
    sigset_t mask; /* A suspended process handles other signals later. */
    sigfillset(&mask);
    sigdelset(&mask, WAKE_SIGNAL);
    WAIT(page->suspend_ns, syscall(SYS_ppoll, NULL, 0, NULL, &mask, 8));
    errno = saved_errno;
}

static void count_step(const void *dest) {
    static int64_t weight = 1;
    if (!is_private(dest)) {
        if (dest < __builtin_frame_address(0)) weight = SHARED_WRITE_WEIGHT; /* Not the stack. */
        return;
    }
    page->steps = page->steps > weight ? page->steps - weight : 0;
    weight = 1;
    if (!page->steps) suspend();
}

void *memcpy(void *dest, const void *src, size_t size) {
    /* Without volatile, the compiler would turn this call back into memcpy. */
    static void *(*volatile move)(void *, const void *, size_t) = memmove;
    if (in_request && page->steps && is_private(__builtin_return_address(0))) count_step(dest);
    return move(dest, src, size);
}

/* Randomness */

static void fill_random(unsigned char *bytes, size_t size) {
    get_slot();
    while (size--) {
        rng_state ^= rng_state << 13;
        rng_state ^= rng_state >> 7;
        rng_state ^= rng_state << 17;
        *bytes++ = rng_state >> 24;
    }
}

ssize_t getrandom(void *bytes, size_t size, unsigned flags) {
    if (!page) return syscall(SYS_getrandom, bytes, size, flags);
    fill_random(bytes, size);
    return size;
}

int RAND_bytes(unsigned char *bytes, int size) { return getrandom(bytes, size, 0) == size; }

int RAND_status(void) { return 1; }

static int is_random_device(const char *path) {
    return page && (!strcmp(path, "/dev/urandom") || !strcmp(path, "/dev/random"));
}

static int open_random_file(void) { /* A file with enough bytes for any one read. */
    unsigned char bytes[4096];
    int fd = memfd_create("random", MFD_CLOEXEC);
    fill_random(bytes, sizeof bytes);
    if (write(fd, bytes, sizeof bytes) < 0) return -1;
    lseek(fd, 0, SEEK_SET);
    return fd;
}

#define OPEN(name) \
    int name(const char *path, int flags, ...) { \
        va_list args; \
        va_start(args, flags); \
        mode_t mode = flags & (O_CREAT | __O_TMPFILE) ? va_arg(args, mode_t) : 0; \
        va_end(args); \
        return is_random_device(path) ? open_random_file() \
                                      : syscall(SYS_openat, AT_FDCWD, path, flags, mode); \
    }
OPEN(open)
OPEN(open64)

/* Hiding /proc/cpuinfo keeps the server from using the CPU's cycle counter as a clock. */
static int is_cpuinfo(const char *path) { return page && !strcmp(path, "/proc/cpuinfo"); }

#define FOPEN(name) \
    FILE *name(const char *restrict path, const char *restrict mode) { \
        static FILE *(*real)(const char *, const char *); \
        if (is_random_device(path)) return fdopen(open_random_file(), mode); \
        if (!real) real = dlsym(RTLD_NEXT, #name); \
        return real(is_cpuinfo(path) ? "/dev/null" : path, mode); \
    }
FOPEN(fopen)
FOPEN(fopen64)

/* Files. Written data survives a kill. Synced files are listed for the simulator, which
 * preserves them in a power failure (disk.py). It reads the list when the server is idle. */

/* List a file by its device and inode, or all files if `fd` is -1. */
static int list_sync(int fd) {
    struct stat file = {0};
    if (!*sync_list) return 0;
    if (fd != -1 && fstat(fd, &file)) return -1;
    if (S_ISDIR(file.st_mode)) return 0;
    int list_fd = open(sync_list, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
    if (list_fd < 0) return -1;
    int size = dprintf(list_fd, "%ju %ju\n", (uintmax_t)file.st_dev, (uintmax_t)file.st_ino);
    close(list_fd);
    return size < 0 ? -1 : 0;
}

int fsync(int fd) { return page ? list_sync(fd) : syscall(SYS_fsync, fd); }
int fdatasync(int fd) { return fsync(fd); }
int syncfs(int fd) { return page ? list_sync(-1) : syscall(SYS_syncfs, fd); }

/* PostgreSQL writes its log this way with the `wal_sync_method` open_sync or open_datasync. */
ssize_t pwrite64(int fd, const void *buf, size_t size, off64_t offset) {
    ssize_t written = syscall(SYS_pwrite64, fd, buf, size, offset);
    int is_synchronous = written > 0 && *sync_list && fcntl(fd, F_GETFL) & O_DSYNC;
    return is_synchronous && list_sync(fd) ? -1 : written;
}
ssize_t pwrite(int fd, const void *buf, size_t size, off_t offset) {
    return pwrite64(fd, buf, size, offset);
}

/* Shared memory objects are in the shim's directory, so they are removed with the simulation. */
static void shm_path(char *path, const char *name) {
    const char *directory = page ? shim_dir : "/dev/shm";
    snprintf(path, PATH_MAX, "%.3000s/%.255s", directory, name + (*name == '/'));
}

int shm_open(const char *name, int flags, mode_t mode) {
    char path[PATH_MAX];
    shm_path(path, name);
    return open(path, flags | O_CLOEXEC | O_NOFOLLOW, mode);
}

int shm_unlink(const char *name) {
    char path[PATH_MAX];
    shm_path(path, name);
    return unlink(path);
}

/* Connections */

/* Convert a Unix socket name such as "/tmp/.../127.0.0.1:6379" to an IPv4 address. Return 0 if
 * the name has another form. */
static int to_inet_address(const struct sockaddr_un *name, struct sockaddr *address,
                           socklen_t *size) {
    const char *last = strrchr(name->sun_path, '/'), *colon = last ? strchr(last, ':') : NULL;
    struct sockaddr_in inet = {.sin_family = AF_INET};
    char host[INET_ADDRSTRLEN] = "";
    if (!colon || colon - last > INET_ADDRSTRLEN) return 0;
    memcpy(host, last + 1, colon - last - 1);
    inet.sin_port = htons(atoi(colon + 1));
    if (inet_pton(AF_INET, host, &inet.sin_addr) != 1) return 0;
    memcpy(address, &inet, *size < sizeof inet ? *size : sizeof inet);
    *size = sizeof inet;
    return 1;
}

#define WITH_INET_ADDRESS(call) ({ \
    struct sockaddr_un name = {0}; \
    socklen_t length = sizeof name - 1; \
    long result = (call); \
    if (result >= 0 && address && \
        !(name.sun_family == AF_UNIX && to_inet_address(&name, address, size))) { \
        memcpy(address, &name, *size < length ? *size : length); \
        *size = length; \
    } \
    result; })

int accept4(int fd, struct sockaddr *restrict address, socklen_t *restrict size, int flags) {
    return WITH_INET_ADDRESS(syscall(SYS_accept4, fd, &name, &length, flags));
}

int accept(int fd, struct sockaddr *restrict address, socklen_t *restrict size) {
    return accept4(fd, address, size, 0);
}

int getsockname(int fd, struct sockaddr *restrict address, socklen_t *restrict size) {
    return WITH_INET_ADDRESS(syscall(SYS_getsockname, fd, &name, &length));
}

int getpeername(int fd, struct sockaddr *restrict address, socklen_t *restrict size) {
    return WITH_INET_ADDRESS(syscall(SYS_getpeername, fd, &name, &length));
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
    const struct sockaddr_in *inet = (const void *)address;
    struct sockaddr_un name = {.sun_family = AF_UNIX};
    char host[INET_ADDRSTRLEN];
    inet_ntop(AF_INET, &inet->sin_addr, host, sizeof host);
    size_t capacity = sizeof name.sun_path;
    if (snprintf(name.sun_path, capacity, "%s/%s:%d", shim_dir, host,
                 ntohs(inet->sin_port)) >= (int)capacity)
        return errno = ENAMETOOLONG, -1;
    int flags = fcntl(fd, F_GETFL), fd_flags = fcntl(fd, F_GETFD);
    int local = socket(AF_UNIX, SOCK_STREAM, 0);
    if (local < 0 || dup2(local, fd) < 0) return -1;
    close(local);
    fcntl(fd, F_SETFL, flags);
    fcntl(fd, F_SETFD, fd_flags);
    __sync_fetch_and_add(&page->binds, 1);
    return syscall(SYS_bind, fd, &name, sizeof name);
}

int connect(int fd, const struct sockaddr *address, socklen_t size) {
    if (is_tcp(fd, address)) return errno = ENETUNREACH, -1; /* No outgoing connections. */
    return syscall(SYS_connect, fd, address, size);
}

/* Unix sockets have no TCP options. The simulator implements them, so a connection's options are
 * listed for it, with the client's port. */
static void report_option(int fd, int level, int option, int value) {
    struct sockaddr_in peer = {0};
    socklen_t size = sizeof peer;
    char list[PATH_MAX + 16];
    if (getpeername(fd, (struct sockaddr *)&peer, &size) || peer.sin_family != AF_INET) return;
    snprintf(list, sizeof list, "%s/options", shim_dir);
    int list_fd = open(list, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
    if (list_fd < 0) return;
    dprintf(list_fd, "%d %d %d %d\n", ntohs(peer.sin_port), level, option, value);
    close(list_fd);
    page->has_options = 1;
}

int setsockopt(int fd, int level, int option, const void *value, socklen_t size) {
    int is_simulated = level == IPPROTO_TCP || (level == SOL_SOCKET && option == SO_KEEPALIVE);
    if (!page || !is_simulated) return syscall(SYS_setsockopt, fd, level, option, value, size);
    if (size == sizeof(int)) report_option(fd, level, option, *(const int *)value);
    return 0;
}

/* PostgreSQL sets a TCP option only if it can read the default. */
int getsockopt(int fd, int level, int option, void *restrict value, socklen_t *restrict size) {
    if (!page || level != IPPROTO_TCP || *size != sizeof(int))
        return syscall(SYS_getsockopt, fd, level, option, value, size);
    switch (option) {
    case TCP_KEEPIDLE: *(int *)value = 7200; break;
    case TCP_KEEPINTVL: *(int *)value = 75; break;
    case TCP_KEEPCNT: *(int *)value = 9; break;
    default: *(int *)value = 0;
    }
    return 0;
}
