/* What lies below Python in a simulated world: preloaded (LD_PRELOAD), it answers what C code asks of
 * the system, so that sqlite3, datetime and extension modules live in simulated time, too.
 *
 * It decides little itself. The variables with names are set from Python (guest/weaklink_guest):
 * the time, and the control files of this node's clock and disk, which are those of live nodes. What
 * has to wait, or to be told to the world, is handed on to Python (libc_hooks.py there). Until Python has
 * set the time, everything is real. C code that asks the kernel itself, or writes by stdio, is not
 * reached. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <netdb.h>
#include <poll.h>
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <sys/uio.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#define SECOND INT64_C(1000000000)
#define BOOTED (100000 * SECOND) /* as clock.py has these three */
enum { SPINS = 10000, LEAP = 100000 };

int64_t weaklink_now = -1, weaklink_wall, weaklink_turn;
int64_t *weaklink_clock, *weaklink_disk; /* control files: program_clocks.py, log.py of live runs */

/* What is handed on, as in libc_hooks.py. Of sockets the answer is what the call returns, or an errno, made
 * negative. */
enum { SLEEP, SYNC, SYNC_MAPPED, DOOM, CHANGED, LOCKED,
       SOCKET, CONNECT, SEND, RECV, SHUT, POLL, CLOSE, OPTION, NAME, PEER, ADDRESS };
long (*weaklink_call)(int what, int fd, const void *data, long size, long more);

/* Threads that Python has started take turns in the world. Those of C code's own do not: they run in
 * real time, and may not speak to the world. */
static __thread int is_ours;
int64_t weaklink_ending; /* the number of a thread that has had its last turn */

/* A thread gives way. What it does on the way to its gate overlaps with the next one's turn, so its
 * readings of the clock do not count. */
void weaklink_leave(void) { is_ours = 0; }

/* It is this thread's turn. One that ends is waited for: it still frees memory, and its stack, whose
 * address is the next new thread's ident. The first thread of a process stays until all have ended. */
void weaklink_join(void) {
    int ending = __atomic_exchange_n(&weaklink_ending, 0, __ATOMIC_SEQ_CST);
    while (ending && ending != getpid() && !syscall(SYS_tgkill, getpid(), ending, 0))
        syscall(SYS_nanosleep, &(struct timespec){0, 1000}, NULL);
    is_ours = 1;
}

static __thread int is_asking;
static char asks[1 << 22]; /* which threads do so now, by number: there are no more */

static long hand_on(int what, int fd, const void *data, long size, long more) {
    int me = syscall(SYS_gettid), before = is_asking;
    is_asking = asks[me] = 1;
    long answer = weaklink_call(what, fd, data, size, more);
    is_asking = asks[me] = before;
    return answer;
}

static void *next(const char *name) {
    void *found = dlvsym(RTLD_NEXT, name, "GLIBC_2.3.2"); /* of two, dlsym may find the older one */
    return found ? found : dlsym(RTLD_NEXT, name);
}

/* Templates (fork_server.py). While one imports, it counts who asks for a variable that it lacks. */

char *weaklink_watched; /* their names, between signs: =A=B= */
int64_t weaklink_looks;

char *getenv(const char *name) {
    size_t size = strlen(name);
    for (char *at = weaklink_watched; at && at[1]; at = strchr(at + 1, '='))
        weaklink_looks += !strncmp(at + 1, name, size) && at[size + 1] == '=';
    for (char **one = environ; one && *one; one++)
        if (!strncmp(*one, name, size) && (*one)[size] == '=') return *one + size + 1;
    return NULL;
}

char weaklink_order[1 << 22];

static void hear(void *into, int size) {
    if (syscall(SYS_recvfrom, 0, into, size, MSG_WAITALL, NULL, NULL) != size) _exit(0);
}

/* Be told the size of an order and the order, and fork: only the child returns, with that size. Or be
 * told a child's number, made negative, and say how it ended. This is no work for Python, whose
 * memory would be another after each time. */
int weaklink_serve(void) {
    for (int told, said;;) {
        hear(&told, sizeof told);
        if (told < 0) {
            waitpid(-told, &said, 0);
        } else {
            if (told > (int)sizeof weaklink_order) _exit(1);
            hear(weaklink_order, told);
            if ((said = fork()) < 0) _exit(1);
            if (said) continue;
            said = setsid();
        }
        syscall(SYS_write, 0, &said, sizeof said);
        if (told > 0) return told;
    }
}

/* Python's own locks, as that around its interpreter lock, are held for a moment also by who waits for
 * the world. Whoever wants one is on its way into Python, and cannot ask anything of it. */
static int is_pythons(const void *lock) {
    Dl_info its, pythons;
    void *runtime = dlsym(RTLD_DEFAULT, "_PyRuntime");
    return dladdr(lock, &its) && dladdr(runtime, &pythons) && its.dli_fbase == pythons.dli_fbase;
}

/* C code may hold a lock while it waits for the world, and another thread that wants it has to give
 * way, or nobody would ever go on. */
int pthread_mutex_lock(pthread_mutex_t *lock) {
    static int (*real)(pthread_mutex_t *);
    if (!real) real = next("pthread_mutex_lock");
    while (is_ours && !is_asking && weaklink_call && asks[lock->__data.__owner & (sizeof asks - 1)]) {
        if (!pthread_mutex_trylock(lock)) return 0;
        if (is_pythons(lock)) break;
        hand_on(LOCKED, -1, lock, 0, 0);
    }
    return real(lock);
}

/* Clocks. Time stands still while a program thinks, so one that spins until a moment comes would do so
 * for ever: after many readings at one moment, time leaps ahead. */

enum { OFFSET, DELTA, PERIOD, READS, OFF };
static __thread int64_t turn, reads;

static int64_t reading(void) {
    if (turn != weaklink_turn) {
        turn = weaklink_turn;
        reads = 0;
    }
    if (is_ours && ++reads > SPINS) {
        weaklink_now = (weaklink_now / LEAP + 1) * LEAP;
        reads = SPINS - 100;
    }
    return weaklink_now;
}

static int64_t wall(void) {
    int64_t now = reading(), off = 0, *words = weaklink_clock;
    if (words) {
        off = words[OFFSET];
        if (words[PERIOD] > 0 && now / words[PERIOD] % 2) off += words[DELTA];
        words[OFF] = off;
        words[READS]++;
    }
    return now + weaklink_wall + off;
}

static int is_wall(clockid_t id) {
    return id == CLOCK_REALTIME || id == CLOCK_REALTIME_COARSE || id == CLOCK_TAI;
}

static struct timespec as_time(int64_t ns) {
    return (struct timespec){ns / SECOND, ns % SECOND};
}

int clock_gettime(clockid_t id, struct timespec *at) {
    if (weaklink_now < 0) return syscall(SYS_clock_gettime, id, at);
    *at = as_time(is_wall(id) ? wall() : reading() + BOOTED);
    return 0;
}

int gettimeofday(struct timeval *restrict at, void *restrict zone) {
    struct timespec now;
    (void)zone;
    clock_gettime(CLOCK_REALTIME, &now);
    *at = (struct timeval){now.tv_sec, now.tv_nsec / 1000};
    return 0;
}

time_t time(time_t *at) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    if (at) *at = now.tv_sec;
    return now.tv_sec;
}

int timespec_get(struct timespec *at, int base) {
    return base == TIME_UTC && !clock_gettime(CLOCK_REALTIME, at) ? base : 0;
}

/* Sleeping: the process stands still, and the world goes on. */

static int sleep_for(int64_t ns) {
    struct timespec left = as_time(ns);
    if (ns <= 0) return 0;
    if (weaklink_now < 0 || !is_ours || !weaklink_call) return syscall(SYS_nanosleep, &left, NULL);
    hand_on(SLEEP, -1, NULL, ns, 0);
    return 0;
}

int nanosleep(const struct timespec *wait, struct timespec *left) {
    if (left) *left = as_time(0);
    return sleep_for(wait->tv_sec * SECOND + wait->tv_nsec);
}

int clock_nanosleep(clockid_t id, int flags, const struct timespec *wait, struct timespec *left) {
    struct timespec now = {0, 0};
    if (flags & TIMER_ABSTIME) clock_gettime(id, &now);
    if (left) *left = as_time(0);
    sleep_for((wait->tv_sec - now.tv_sec) * SECOND + wait->tv_nsec - now.tv_nsec);
    return 0;
}

int usleep(useconds_t us) { return sleep_for(us * INT64_C(1000)); }
unsigned sleep(unsigned seconds) { return sleep_for(seconds * SECOND); }

/* Who waits for another thread until a moment has reckoned with our clock, and the system waits by its
 * own. So Python itself waits for its interpreter lock, how often is chance: it is no reading. */

static struct timespec truly(clockid_t id, const struct timespec *until) {
    struct timespec now;
    int64_t left = until->tv_sec * SECOND + until->tv_nsec - weaklink_now;
    if (weaklink_now < 0) return *until;
    left -= is_wall(id) ? weaklink_wall + (weaklink_clock ? weaklink_clock[OFFSET] : 0) : BOOTED;
    syscall(SYS_clock_gettime, id, &now);
    return as_time(now.tv_sec * SECOND + now.tv_nsec + (left > 0 ? left : 0));
}

int pthread_cond_timedwait(pthread_cond_t *c, pthread_mutex_t *m, const struct timespec *until) {
    static int (*real)(pthread_cond_t *, pthread_mutex_t *, const struct timespec *);
    /* Which clock it goes by is the condition's secret; but wall clocks show more than 30 years. */
    clockid_t id = until->tv_sec > 1000000000 ? CLOCK_REALTIME : CLOCK_MONOTONIC;
    struct timespec at = truly(id, until);
    reads -= is_ours;
    if (!real) real = next("pthread_cond_timedwait");
    return real(c, m, &at);
}

int pthread_cond_clockwait(pthread_cond_t *c, pthread_mutex_t *m, clockid_t id,
                           const struct timespec *until) {
    static int (*real)(pthread_cond_t *, pthread_mutex_t *, clockid_t, const struct timespec *);
    struct timespec at = truly(id, until);
    if (!real) real = next("pthread_cond_clockwait");
    return real(c, m, id, &at);
}

int sem_clockwait(sem_t *s, clockid_t id, const struct timespec *until) {
    static int (*real)(sem_t *, clockid_t, const struct timespec *);
    struct timespec at = truly(id, until);
    if (!real) real = next("sem_clockwait");
    return real(s, id, &at);
}

int sem_timedwait(sem_t *s, const struct timespec *until) {
    static int (*real)(sem_t *, const struct timespec *);
    struct timespec at = truly(CLOCK_REALTIME, until);
    if (!real) real = next("sem_timedwait");
    return real(s, &at);
}

/* Disks. Files are real, and nothing is really synced: the world is told, which knows then what a
 * power cut leaves. Only changes below the folder of this node's data count. */

enum { DELAY, FULL, REFUSED = 5 };
char weaklink_data[PATH_MAX];
int64_t weaklink_doom; /* before so many changes or syncs the process is killed; 0: never */

static int is_data(const char *path) {
    size_t size = strlen(weaklink_data);
    return size && !strncmp(path, weaklink_data, size) && path[size] == '/';
}

/* Before a file is changed, given by its path or descriptor. Whether that can be. */
static int can_change(const char *path, int fd, int grows) {
    char link[40], found[PATH_MAX];
    int is_full = grows && weaklink_disk && weaklink_disk[FULL];
    if (!(is_ours && weaklink_doom) && !is_full) return 1;
    if (!path) {
        snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
        path = link;
    }
    if (!realpath(path, found) || !is_data(found)) return 1;
    if (is_ours && weaklink_doom && !--weaklink_doom) hand_on(DOOM, -1, NULL, 0, 0);
    if (!is_full) return 1;
    weaklink_disk[REFUSED]++;
    errno = ENOSPC;
    return 0;
}

enum { LINES = 900 }; /* descriptors from here on lead to the world (channel.py) */
enum { OF_LOG, OF_FILES };
int weaklink_tells[2]; /* whether a fault waits for a line of the log, and for a change of a file */

/* After a file was changed, given by its path or descriptor: a fault may strike just here. */
static void changed(const char *path, int fd, int is_new) {
    char link[40], found[PATH_MAX];
    int is_log = !path && (fd == 1 || fd == 2), before = errno;
    if (!weaklink_tells[is_log ? OF_LOG : OF_FILES] || fd >= LINES) return;
    if (!is_ours || is_asking || !weaklink_call) return;
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    if (is_log) {
        hand_on(CHANGED, fd, NULL, 0, 0);
    } else if (realpath(path ? path : link, found) && is_data(found)) {
        const char *name = found + strlen(weaklink_data) + 1;
        hand_on(CHANGED, fd, name, strlen(name), is_new);
    }
    errno = before;
}

/* Before a sync, which makes a difference to who is killed by a power cut. */
void weaklink_syncs(const char *path) { can_change(path, -1, 0); }

static int sync_file(int what, int fd, const void *data) {
    if (weaklink_now >= 0 && weaklink_call) hand_on(what, fd, data, 0, is_ours);
    return 0;
}

/* Files are changed at the time that this node's clock shows: programs tell by that whether a lock
 * is stale. The file is given as to utimensat(2), and so are the times; NULL: now. */
static int stamp(int fd, const char *path, const struct timespec *given, int flags) {
    int64_t now = weaklink_now + weaklink_wall + (weaklink_clock ? weaklink_clock[OFFSET] : 0);
    struct timespec times[2] = {as_time(now), as_time(now)};
    if (weaklink_now < 0) return syscall(SYS_utimensat, fd, path, given, flags);
    for (int i = 0; given && i < 2; i++)
        if (given[i].tv_nsec != UTIME_NOW) times[i] = given[i];
    if (!syscall(SYS_utimensat, fd, path, times, flags)) return 0;
    return syscall(SYS_utimensat, fd, path, given, flags); /* the file is somebody else's */
}

int utimensat(int fd, const char *path, const struct timespec times[2], int flags) {
    return stamp(fd, path, times, flags);
}
int futimens(int fd, const struct timespec times[2]) { return stamp(fd, NULL, times, 0); }

int mkdir(const char *path, mode_t mode) {
    if (syscall(SYS_mkdirat, AT_FDCWD, path, mode)) return -1;
    stamp(AT_FDCWD, path, NULL, 0);
    return 0;
}

static char is_chance[LINES];

int open64(const char *path, int flags, ...) {
    va_list rest;
    va_start(rest, flags);
    int mode = va_arg(rest, int);
    va_end(rest);
    int is_made = flags & O_CREAT && access(path, F_OK), is_new = is_made || flags & O_TRUNC;
    int fd = syscall(SYS_openat, AT_FDCWD, path, flags, mode);
    if (fd >= 0 && is_new && strncmp(path, "/dev/", 5)) stamp(fd, NULL, NULL, 0);
    if (fd >= 0 && fd < LINES)
        is_chance[fd] = !strcmp(path, "/dev/urandom") || !strcmp(path, "/dev/random");
    if (fd >= 0 && is_new) changed(path, -1, is_made);
    return fd;
}
int open(const char *path, int flags, ...) __attribute__((alias("open64")));

/* After a write: to some files each one is a sync. */
static ssize_t written(int fd, ssize_t size) {
    struct stat file;
    if (size > 0 && fd > 2 && fd < LINES && !fstat(fd, &file) && S_ISREG(file.st_mode))
        stamp(fd, NULL, NULL, 0);
    if (size > 0) changed(NULL, fd, 0);
    if (size > 0 && *weaklink_data && fcntl(fd, F_GETFL) & O_DSYNC) sync_file(SYNC, fd, NULL);
    return size;
}

static int is_carried(int fd);
static long carry(int what, int fd, const void *data, long size, long more);

ssize_t write(int fd, const void *from, size_t size) {
    if (is_carried(fd)) return carry(SEND, fd, from, size, 0);
    return can_change(NULL, fd, 1) ? written(fd, syscall(SYS_write, fd, from, size)) : -1;
}

ssize_t pwrite64(int fd, const void *from, size_t size, off64_t at) {
    return can_change(NULL, fd, 1) ? written(fd, syscall(SYS_pwrite64, fd, from, size, at)) : -1;
}
ssize_t pwrite(int fd, const void *from, size_t size, off_t at) { return pwrite64(fd, from, size, at); }

ssize_t writev(int fd, const struct iovec *from, int count) {
    return can_change(NULL, fd, 1) ? written(fd, syscall(SYS_writev, fd, from, count)) : -1;
}

int ftruncate64(int fd, off64_t size) {
    if (!can_change(NULL, fd, 0) || syscall(SYS_ftruncate, fd, size)) return -1;
    changed(NULL, fd, 0);
    return 0;
}
int ftruncate(int fd, off_t size) { return ftruncate64(fd, size); }

int rename(const char *from, const char *to) {
    if (!can_change(from, -1, 0) || syscall(SYS_renameat2, AT_FDCWD, from, AT_FDCWD, to, 0)) return -1;
    changed(to, -1, 1);
    return 0;
}

int unlink(const char *path) {
    return can_change(path, -1, 0) ? syscall(SYS_unlinkat, AT_FDCWD, path, 0) : -1;
}

int fsync(int fd) { return sync_file(SYNC, fd, NULL); }
int fdatasync(int fd) { return sync_file(SYNC, fd, NULL); }
int syncfs(int fd) { return (void)fd, sync_file(SYNC, -1, NULL); }
void sync(void) { sync_file(SYNC, -1, NULL); }
int msync(void *at, size_t size, int flags) {
    return (void)size, (void)flags, sync_file(SYNC_MAPPED, -1, at);
}

/* Chance that C code has from the system, as SQLite and libraries in Rust do (splitmix64). */

uint64_t weaklink_chance;

ssize_t getrandom(void *into, size_t size, unsigned flags) {
    if (!is_ours) return syscall(SYS_getrandom, into, size, flags);
    /* Forks may share the seeds of hash tables: Rust's own ask with a flag, pydantic's for 64 bytes. */
    weaklink_looks += size && size != 64 && !flags;
    for (size_t i = 0; i < size; i++) {
        uint64_t bits = weaklink_chance += UINT64_C(0x9e3779b97f4a7c15);
        bits = (bits ^ bits >> 30) * UINT64_C(0xbf58476d1ce4e5b9);
        bits = (bits ^ bits >> 27) * UINT64_C(0x94d049bb133111eb);
        ((unsigned char *)into)[i] = bits >> 56;
    }
    return size;
}

int getentropy(void *into, size_t size) { return getrandom(into, size, 0) < 0 ? -1 : 0; }

/* Sockets that C code opens for TCP, as libpq does, are Python's, which are simulated. */

static char carried[1 << 16]; /* by descriptor */
static int is_carried(int fd) {
    return weaklink_call && fd >= 0 && fd < (int)sizeof carried && carried[fd];
}

/* What cannot be done with them ends the process, as a socket of the real machine does. */
static void refuse_if(int is_so) {
    if (is_so) raise(SIGSYS);
}

static long carry(int what, int fd, const void *data, long size, long more) {
    refuse_if(!is_ours);
    long answer = hand_on(what, fd, data, size, more);
    if (answer >= 0) return answer;
    errno = -answer;
    return -1;
}

int socket(int family, int type, int protocol) {
    int is_tcp = (family == AF_INET || family == AF_INET6) && (type & 0xf) == SOCK_STREAM;
    if (!is_tcp || !is_ours || !weaklink_call) return syscall(SYS_socket, family, type, protocol);
    int fd = carry(SOCKET, -1, NULL, family, type);
    if (fd >= 0 && fd < (int)sizeof carried) carried[fd] = 1;
    return fd;
}

int connect(int fd, const struct sockaddr *to, socklen_t size) {
    if (is_carried(fd)) return carry(CONNECT, fd, to, size, 0);
    return syscall(SYS_connect, fd, to, size);
}

ssize_t send(int fd, const void *from, size_t size, int flags) {
    if (is_carried(fd)) return carry(SEND, fd, from, size, flags);
    return syscall(SYS_sendto, fd, from, size, flags, NULL, 0);
}

ssize_t recv(int fd, void *into, size_t size, int flags) {
    if (is_carried(fd)) return carry(RECV, fd, into, size, flags);
    return syscall(SYS_recvfrom, fd, into, size, flags, NULL, NULL);
}

ssize_t read(int fd, void *into, size_t size) {
    if (is_carried(fd)) return recv(fd, into, size, 0);
    if (fd >= 0 && fd < LINES && is_chance[fd]) return getrandom(into, size, 0);
    return syscall(SYS_read, fd, into, size);
}

int shutdown(int fd, int how) {
    return is_carried(fd) ? carry(SHUT, fd, NULL, how, 0) : syscall(SYS_shutdown, fd, how);
}

int poll(struct pollfd *of, nfds_t count, int ms) {
    struct timespec wait = as_time(ms * INT64_C(1000000));
    for (nfds_t i = 0; i < count; i++)
        if (is_carried(of[i].fd)) return carry(POLL, -1, of, count, ms);
    return syscall(SYS_ppoll, of, count, ms < 0 ? NULL : &wait, NULL, 0);
}

/* What three of these are called where a compiler checks the sizes of buffers. */
ssize_t __recv_chk(int fd, void *into, size_t size, size_t room, int flags) {
    return (void)room, recv(fd, into, size, flags);
}
ssize_t __read_chk(int fd, void *into, size_t size, size_t room) {
    return (void)room, read(fd, into, size);
}
int __poll_chk(struct pollfd *of, nfds_t count, int ms, size_t room) {
    return (void)room, poll(of, count, ms);
}

int close(int fd) {
    if (fd >= 0 && fd < LINES) is_chance[fd] = 0;
    if (!is_carried(fd)) return syscall(SYS_close, fd);
    carried[fd] = 0;
    return carry(CLOSE, fd, NULL, 0, 0);
}

int bind(int fd, const struct sockaddr *to, socklen_t size) {
    refuse_if(is_carried(fd));
    return syscall(SYS_bind, fd, to, size);
}

ssize_t sendmsg(int fd, const struct msghdr *message, int flags) {
    refuse_if(is_carried(fd));
    return syscall(SYS_sendmsg, fd, message, flags);
}

int epoll_ctl(int epoll, int what, int fd, struct epoll_event *event) {
    refuse_if(is_carried(fd));
    return syscall(SYS_epoll_ctl, epoll, what, fd, event);
}

int epoll_wait(int epoll, struct epoll_event *events, int most, int ms) {
    refuse_if(is_ours && weaklink_call && ms); /* for ever, since time stands still */
    return syscall(SYS_epoll_pwait, epoll, events, most, ms, NULL, 0);
}

int setsockopt(int fd, int level, int name, const void *from, socklen_t size) {
    int is_server = level == SOL_SOCKET && (name == SO_REUSEADDR || name == SO_REUSEPORT);
    refuse_if(is_carried(fd) && is_server);
    return is_carried(fd) ? 0 : syscall(SYS_setsockopt, fd, level, name, from, size);
}

int getsockopt(int fd, int level, int name, void *restrict into, socklen_t *restrict size) {
    if (!is_carried(fd)) return syscall(SYS_getsockopt, fd, level, name, into, size);
    *(int *)into = hand_on(OPTION, fd, NULL, level, name);
    *size = sizeof(int);
    return 0;
}

int getsockname(int fd, struct sockaddr *restrict into, socklen_t *restrict size) {
    if (is_carried(fd)) return carry(NAME, fd, into, *size = 16, 0);
    return syscall(SYS_getsockname, fd, into, size);
}

int getpeername(int fd, struct sockaddr *restrict into, socklen_t *restrict size) {
    if (is_carried(fd)) return carry(PEER, fd, into, *size = 16, 0);
    return syscall(SYS_getpeername, fd, into, size);
}

int getaddrinfo(const char *restrict host, const char *restrict port,
                const struct addrinfo *restrict hints, struct addrinfo **restrict into) {
    static int (*real)(const char *, const char *, const struct addrinfo *, struct addrinfo **);
    char address[64]; /* names are the world's */
    if (!real) real = next("getaddrinfo");
    if (host && weaklink_call && is_ours) {
        long size = strlen(host) < sizeof address ? (long)strlen(host) : -1;
        if (size < 0) return EAI_NONAME;
        memcpy(address, host, size + 1);
        if (hand_on(ADDRESS, -1, address, size, sizeof address) < 0) return EAI_NONAME;
        host = address;
    }
    return real(host, port, hints, into);
}
