/* An LD_PRELOAD shim for simulated Python programs. It intercepts libc calls, so that sqlite3,
 * datetime and extension modules also run in simulated time.
 *
 * The shim has little logic. Python (guest/weaklink_guest) sets the weaklink_* variables: the
 * time, and the control files of the node's clock and disk, which have the same format as on
 * live nodes. Calls that must block or notify the simulator are forwarded to libc_hooks.py.
 * Until Python has set the time, all calls but syncs are real. Raw system calls, except getrandom
 * and syncs through syscall(2), and writes through stdio are not intercepted. raw_syncs.py follows
 * the syncs that bypass this library. */
#define _GNU_SOURCE
#include <aio.h>
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <ifaddrs.h>
#include <limits.h>
#include <link.h>
#include <linux/aio_abi.h>
#include <net/if.h>
#include <net/if_arp.h>
#include <netdb.h>
#include <netpacket/packet.h>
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
#include <sys/file.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/sem.h>
#include <sys/sendfile.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/statfs.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <sys/uio.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#define SECOND INT64_C(1000000000)
#define MONOTONIC_BASE_NS (100000 * SECOND) /* As in clock.py. */

int64_t weaklink_now = -1, weaklink_wall, weaklink_turn;
int64_t *weaklink_clock, *weaklink_disk; /* Mapped control files, or NULL. */

/* The calls that are forwarded to Python, in the order of _HANDLERS in libc_hooks.py. Socket
 * calls return their result, or a negated errno. */
enum { CALL_SLEEP, CALL_SYNC, CALL_MSYNC, CALL_UNSEEN_SYNCS, CALL_KILL_POINT, CALL_FILE_CHANGED,
       CALL_WAIT_FOR_MUTEX, CALL_WAIT_FOR_SHARED_LOCK, CALL_SPIN, CALL_HAS_REAL_CHILDREN,
       CALL_SOCKET, CALL_CONNECT, CALL_SEND, CALL_RECV, CALL_SHUTDOWN, CALL_POLL, CALL_CLOSE,
       CALL_GETSOCKOPT, CALL_SETSOCKOPT, CALL_GETSOCKNAME, CALL_GETPEERNAME, CALL_RESOLVE_HOST };
long (*weaklink_callback)(int call_id, int fd, const void *data, long size, long extra);

/* The simulator schedules the threads that Python has started. Threads that C code has started
 * run in real time, and must not call the simulator. */
static __thread int has_turn;
int64_t weaklink_exiting_thread; /* The TID of a thread that has had its last turn. */

/* End this thread's turn. Until it blocks on its gate, it runs concurrently with the next
 * thread, so its clock reads are not counted. */
void weaklink_leave_turn(void) { has_turn = 0; }

/* Begin this thread's turn. First wait for an exiting thread, which is still freeing memory and
 * its stack; the stack's address becomes the ident of the next new thread. The main thread is
 * not waited for, because it exists until all threads have exited. */
void weaklink_enter_turn(void) {
    int tid = __atomic_exchange_n(&weaklink_exiting_thread, 0, __ATOMIC_SEQ_CST);
    while (tid && tid != getpid() && !syscall(SYS_tgkill, getpid(), tid, 0))
        syscall(SYS_nanosleep, &(struct timespec){0, 1000}, NULL);
    has_turn = 1;
}

static __thread int in_callback;
static char threads_in_callback[1 << 22]; /* By TID. Linux has at most 2^22. */

static long call_python(int call_id, int fd, const void *data, long size, long extra) {
    int tid = syscall(SYS_gettid), was_in_callback = in_callback;
    in_callback = threads_in_callback[tid] = 1;
    long result = weaklink_callback(call_id, fd, data, size, extra);
    in_callback = threads_in_callback[tid] = was_in_callback;
    return result;
}

static void *find_real(const char *name) {
    void *found = dlvsym(RTLD_NEXT, name, "GLIBC_2.3.2"); /* dlsym may find an older version. */
    return found ? found : dlsym(RTLD_NEXT, name);
}

/* Fork server support (fork_server.py). While the server preloads modules, the shim counts reads
 * of the environment variables that were withheld from it. */

char *weaklink_withheld_variables; /* Their names, in the form "=A=B=". */
int64_t weaklink_access_count;

char *getenv(const char *name) {
    size_t size = strlen(name);
    for (char *cursor = weaklink_withheld_variables; cursor && cursor[1];
         cursor = strchr(cursor + 1, '='))
        weaklink_access_count += !strncmp(cursor + 1, name, size) && cursor[size + 1] == '=';
    for (char **entry = environ; entry && *entry; entry++)
        if (!strncmp(*entry, name, size) && (*entry)[size] == '=') return *entry + size + 1;
    return NULL;
}

char weaklink_fork_request[1 << 22];

static void recv_exactly(void *buf, int size) {
    if (syscall(SYS_recvfrom, 0, buf, size, MSG_WAITALL, NULL, NULL) != size) _exit(0);
}

/* Serve requests on descriptor 0. A positive integer is the size of a fork request, which
 * follows: fork, and return that size in the child only. A negative integer is a negated PID:
 * wait for that child, and reply with its status. This loop is in C, because in Python each
 * request would change the server's memory layout. */
int weaklink_serve_forks(void) {
    for (int request, reply;;) {
        recv_exactly(&request, sizeof request);
        if (request < 0) {
            waitpid(-request, &reply, 0);
        } else {
            if (request > (int)sizeof weaklink_fork_request) _exit(1);
            recv_exactly(weaklink_fork_request, request);
            if ((reply = fork()) < 0) _exit(1);
            if (reply) continue;
            reply = setsid();
        }
        syscall(SYS_write, 0, &reply, sizeof reply);
        if (request > 0) return request;
    }
}

/* Return whether a function or a static variable belongs to the interpreter. */
static int is_in_interpreter(const void *address) {
    Dl_info info, interpreter;
    return dladdr(address, &info) && dladdr(dlsym(RTLD_DEFAULT, "Py_Initialize"), &interpreter) &&
           info.dli_fbase == interpreter.dli_fbase;
}

/* Private layouts. No public function tells whether a lock is process-shared, or which thread
 * owns a mutex. The headers are no guide either: a security update of glibc 2.36 moved a field of
 * pthread_cond_t. The shim therefore finds these fields in sample locks of the loaded libc. */

static struct flag {
    size_t offset;
    unsigned char mask;
} shared_mutex, shared_condition, shared_rwlock, shared_semaphore;
static size_t owner_index;
static __thread int is_probing_gil, is_gil_outside_interpreter;

static int has_flag(const void *lock, struct flag flag) {
    return ((const unsigned char *)lock)[flag.offset] & flag.mask;
}

/* Return the field with the TID of a mutex's owner, which is 0 while the mutex is unlocked. */
static const int *owner_field(const pthread_mutex_t *lock) {
    return (const int *)lock + owner_index;
}

/* Find the bit that is set only in the second of two samples, each of `size` bytes. Return 0 if
 * they differ in any other way. */
static int find_flag(struct flag *flag, const void *samples, size_t size) {
    const unsigned char *first = samples, *second = first + size;
    int differences = 0;
    for (size_t i = 0; i < size; i++) {
        unsigned char mask = first[i] ^ second[i];
        differences += __builtin_popcount(mask);
        if (mask) *flag = (struct flag){i, mask};
    }
    return differences == 1 && has_flag(second, *flag);
}

#define FIND_SHARED_FLAG(flag, type) ({ \
    static type##_t samples[2]; \
    type##attr_t attributes; \
    type##attr_init(&attributes); \
    type##_init(&samples[0], &attributes); \
    type##attr_setpshared(&attributes, PTHREAD_PROCESS_SHARED); \
    type##_init(&samples[1], &attributes); \
    find_flag(flag, samples, sizeof *samples); })

static int find_shared_semaphore_flag(void) {
    static sem_t samples[2];
    sem_init(&samples[0], 0, 0);
    sem_init(&samples[1], 1, 0);
    return find_flag(&shared_semaphore, samples, sizeof *samples);
}

/* The search starts at the usual place, because a TID of 1 also equals the mutex's counters. */
static int find_owner_field(void) {
    enum { USUAL_INDEX = 2, FIELD_COUNT = sizeof(pthread_mutex_t) / sizeof(int) };
    static pthread_mutex_t sample = PTHREAD_MUTEX_INITIALIZER;
    for (int i = 0; i < FIELD_COUNT; i++) {
        owner_index = (USUAL_INDEX + i) % FIELD_COUNT;
        pthread_mutex_lock(&sample);
        int owner = *owner_field(&sample);
        pthread_mutex_unlock(&sample);
        if (owner == syscall(SYS_gettid) && !*owner_field(&sample)) return 1;
    }
    return 0;
}

/* Change a condition's bytes without knowing its layout: libc counts every wait, even one that
 * times out immediately. */
static void mark_condition(pthread_cond_t *c) {
    static int (*real)(pthread_cond_t *, pthread_mutex_t *, const struct timespec *);
    pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    if (!real) real = find_real("pthread_cond_timedwait");
    pthread_mutex_lock(&lock);
    real(c, &lock, &(struct timespec){0, 0});
    pthread_mutex_unlock(&lock);
}

/* Return whether each mark leaves a condition in a new state, even after a broadcast. */
static int are_marks_visible(void) {
    enum { MARK_COUNT = 4 };
    pthread_cond_t sample = PTHREAD_COND_INITIALIZER, earlier[MARK_COUNT];
    for (int i = 0; i < MARK_COUNT; i++) {
        memcpy(&earlier[i], &sample, sizeof sample);
        mark_condition(&sample);
        pthread_cond_broadcast(&sample);
        for (int j = 0; j <= i; j++)
            if (!memcmp(&earlier[j], &sample, sizeof sample)) return 0;
    }
    return 1;
}

/* Return whether pthread_mutex_lock can recognize the GIL's mutexes by their addresses. */
static int is_gil_recognized(void) {
    void *(*release_gil)(void) = dlsym(RTLD_DEFAULT, "PyEval_SaveThread");
    void (*acquire_gil)(void *) = dlsym(RTLD_DEFAULT, "PyEval_RestoreThread");
    if (!release_gil || !acquire_gil) return 0;
    is_probing_gil = 1;
    acquire_gil(release_gil());
    is_probing_gil = 0;
    return !is_gil_outside_interpreter;
}

/* Return the name of a structure whose layout is not recognized, or NULL. Python calls this with
 * the GIL, before it sets weaklink_callback. Until then, nothing depends on a layout. */
const char *weaklink_probe_layouts(void) {
    if (!FIND_SHARED_FLAG(&shared_mutex, pthread_mutex)) return "libc's pthread_mutex_t";
    if (!find_owner_field()) return "libc's pthread_mutex_t";
    if (!FIND_SHARED_FLAG(&shared_condition, pthread_cond)) return "libc's pthread_cond_t";
    if (!are_marks_visible()) return "libc's pthread_cond_t";
    if (!FIND_SHARED_FLAG(&shared_rwlock, pthread_rwlock)) return "libc's pthread_rwlock_t";
    if (!find_shared_semaphore_flag()) return "libc's sem_t";
    return is_gil_recognized() ? NULL : "Python's global interpreter lock";
}

/* Locks that processes share. The holder may be suspended by the simulator, and cannot resume
 * while this process blocks. A wait is therefore a series of non-blocking attempts, between which
 * simulated time passes. */

static int can_yield(void) { return has_turn && !in_callback && weaklink_callback; }
static int is_shared_mutex(const pthread_mutex_t *lock) { return has_flag(lock, shared_mutex); }
static int is_shared_condition(const pthread_cond_t *c) { return has_flag(c, shared_condition); }
static int is_shared_semaphore(const sem_t *s) { return has_flag(s, shared_semaphore); }

/* Let simulated time pass before the next attempt. Return 0 instead if `deadline`, which may be
 * NULL, has passed on the clock `id`. */
static int wait_for_retry(clockid_t id, const struct timespec *deadline) {
    struct timespec now;
    if (deadline && !clock_gettime(id, &now) &&
        (now.tv_sec != deadline->tv_sec ? now.tv_sec > deadline->tv_sec
                                        : now.tv_nsec >= deadline->tv_nsec))
        return 0;
    call_python(CALL_WAIT_FOR_SHARED_LOCK, -1, NULL, 0, 0);
    return 1;
}

/* Return the result of a non-blocking attempt. Repeated failures advance simulated time. */
static int after_attempt(int result, int is_busy) {
    int saved_errno = errno;
    if (is_busy && can_yield()) call_python(CALL_SPIN, -1, NULL, 0, 0);
    errno = saved_errno;
    return result;
}

static int try_mutex(pthread_mutex_t *lock) {
    static int (*real)(pthread_mutex_t *);
    if (!real) real = dlsym(RTLD_NEXT, "pthread_mutex_trylock");
    return real(lock);
}

int pthread_mutex_trylock(pthread_mutex_t *lock) {
    int error = try_mutex(lock);
    return after_attempt(error, error == EBUSY && is_shared_mutex(lock));
}

/* If this thread is the owner, libc decides between EDEADLK and a deadlock. */
static int must_poll_mutex(const pthread_mutex_t *lock) {
    return is_shared_mutex(lock) && can_yield() && *owner_field(lock) != syscall(SYS_gettid);
}

static int poll_mutex(pthread_mutex_t *lock, clockid_t id, const struct timespec *deadline) {
    int error;
    while ((error = try_mutex(lock)) == EBUSY)
        if (!wait_for_retry(id, deadline)) return ETIMEDOUT;
    return error;
}

/* libc does not know of a waiter that polls, so a signal marks the condition, and all waiters
 * wake when its bytes change. A child that is not simulated leaves no mark. While there is one,
 * each poll therefore ends in a spurious wakeup, which POSIX allows. */
static int poll_condition(pthread_cond_t *c, pthread_mutex_t *lock, clockid_t id,
                          const struct timespec *deadline) {
    pthread_cond_t before;
    memcpy(&before, c, sizeof before);
    int is_woken = 0, error = pthread_mutex_unlock(lock);
    if (error) return error;
    while (!is_woken && wait_for_retry(id, deadline))
        is_woken = memcmp(&before, c, sizeof before) ||
                   call_python(CALL_HAS_REAL_CHILDREN, -1, NULL, 0, 0);
    error = pthread_mutex_lock(lock);
    return error ? error : is_woken ? 0 : ETIMEDOUT;
}

int pthread_cond_signal(pthread_cond_t *c) {
    static int (*real)(pthread_cond_t *);
    if (!real) real = find_real("pthread_cond_signal");
    if (is_shared_condition(c)) mark_condition(c);
    return real(c);
}

int pthread_cond_broadcast(pthread_cond_t *c) {
    static int (*real)(pthread_cond_t *);
    if (!real) real = find_real("pthread_cond_broadcast");
    if (is_shared_condition(c)) mark_condition(c);
    return real(c);
}

/* Let the waiters see the last mark before the memory is reused. */
int pthread_cond_destroy(pthread_cond_t *c) {
    static int (*real)(pthread_cond_t *);
    if (!real) real = find_real("pthread_cond_destroy");
    for (int i = 0; i < 2 && is_shared_condition(c) && can_yield(); i++) wait_for_retry(0, NULL);
    return real(c);
}

int pthread_cond_wait(pthread_cond_t *c, pthread_mutex_t *m) {
    static int (*real)(pthread_cond_t *, pthread_mutex_t *);
    if (is_shared_condition(c) && can_yield()) return poll_condition(c, m, 0, NULL);
    if (!real) real = find_real("pthread_cond_wait");
    return real(c, m);
}

int sem_trywait(sem_t *s) {
    static int (*real)(sem_t *);
    if (!real) real = dlsym(RTLD_NEXT, "sem_trywait");
    int result = real(s);
    return after_attempt(result, result && is_shared_semaphore(s));
}

static int poll_semaphore(sem_t *s, clockid_t id, const struct timespec *deadline) {
    while (sem_trywait(s))
        if (!wait_for_retry(id, deadline)) return errno = ETIMEDOUT, -1;
    return 0;
}

int sem_wait(sem_t *s) {
    static int (*real)(sem_t *);
    if (is_shared_semaphore(s) && can_yield()) return poll_semaphore(s, 0, NULL);
    if (!real) real = dlsym(RTLD_NEXT, "sem_wait");
    return real(s);
}

/* A System V operation with several parts is left to the kernel, because each has its own flags. */
int semop(int id, struct sembuf *operations, size_t count) {
    if (count != 1 || !can_yield()) return syscall(SYS_semtimedop, id, operations, count, NULL);
    struct sembuf attempt = *operations;
    attempt.sem_flg |= IPC_NOWAIT;
    int result;
    while ((result = syscall(SYS_semtimedop, id, &attempt, 1, NULL)) && errno == EAGAIN) {
        if (operations->sem_flg & IPC_NOWAIT) return after_attempt(result, 1);
        wait_for_retry(0, NULL);
    }
    return result;
}

int flock(int fd, int operation) {
    if (!can_yield()) return syscall(SYS_flock, fd, operation);
    int result;
    while ((result = syscall(SYS_flock, fd, operation | LOCK_NB)) && errno == EAGAIN) {
        if (operation & LOCK_NB) return after_attempt(result, 1);
        wait_for_retry(0, NULL);
    }
    return result;
}

int fcntl64(int fd, int command, ...) {
    va_list args;
    va_start(args, command);
    void *argument = va_arg(args, void *);
    va_end(args);
    int attempt = command == F_SETLKW ? F_SETLK : command == F_OFD_SETLKW ? F_OFD_SETLK : command;
    if ((attempt != F_SETLK && attempt != F_OFD_SETLK) || !can_yield())
        return syscall(SYS_fcntl, fd, command, argument);
    int result;
    while ((result = syscall(SYS_fcntl, fd, attempt, argument)) && errno == EAGAIN) {
        if (attempt == command) return after_attempt(result, 1);
        wait_for_retry(0, NULL);
    }
    return result;
}
int fcntl(int fd, int command, ...) __attribute__((alias("fcntl64")));

int lockf64(int fd, int command, off64_t size) {
    static int (*real)(int, int, off64_t);
    struct flock range = {.l_type = F_WRLCK, .l_whence = SEEK_CUR, .l_len = size};
    if (command == F_LOCK || command == F_TLOCK)
        return fcntl(fd, command == F_LOCK ? F_SETLKW : F_SETLK, &range);
    if (!real) real = find_real("lockf64");
    return real(fd, command, size);
}
int lockf(int fd, int command, off_t size) { return lockf64(fd, command, size); }

/* C code may hold a mutex while it waits for the simulator. Another thread that wants the mutex
 * must then yield, or the process would deadlock. The interpreter's mutexes, such as the one that
 * protects the GIL, are an exception. A thread that waits for the simulator may hold these
 * briefly. A thread that wants one is entering Python, and so cannot call back into it. */
int pthread_mutex_lock(pthread_mutex_t *lock) {
    static int (*real)(pthread_mutex_t *);
    if (!real) real = find_real("pthread_mutex_lock");
    if (is_probing_gil && !is_in_interpreter(lock)) is_gil_outside_interpreter = 1;
    if (must_poll_mutex(lock)) return poll_mutex(lock, 0, NULL);
    while (can_yield() &&
           threads_in_callback[*owner_field(lock) & (sizeof threads_in_callback - 1)]) {
        if (!try_mutex(lock)) return 0;
        if (is_in_interpreter(lock)) break;
        call_python(CALL_WAIT_FOR_MUTEX, -1, owner_field(lock), 0, 0);
    }
    return real(lock);
}

/* Sources of nondeterminism are appended to a log, which nondeterminism.py reads. They are not
 * reported through Python, because that would make its memory layout depend on real time. */

char weaklink_native_log[PATH_MAX];

static void log_native(const char *kind, const char *library) {
    struct iovec line[] = {{(void *)kind, strlen(kind)}, {(void *)library, strlen(library)},
                           {"\n", 1}};
    int saved_errno = errno, flags = O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC;
    int fd = syscall(SYS_openat, AT_FDCWD, weaklink_native_log, flags, 0600);
    if (fd >= 0) syscall(SYS_writev, fd, line, 3), syscall(SYS_close, fd);
    errno = saved_errno;
}

/* A callback of dl_iterate_phdr that logs all libraries if one was loaded since the last time. */
static int log_library(struct dl_phdr_info *library, size_t size, void *is_first) {
    static unsigned long long logged_loads;
    (void)size;
    if (*(int *)is_first && library->dlpi_adds == logged_loads) return 1;
    *(int *)is_first = 0;
    logged_loads = library->dlpi_adds;
    if (strchr(library->dlpi_name, '/')) log_native("library ", library->dlpi_name);
    return 0;
}

/* Threads that C code starts. Many libraries start a pool that stays idle, so a thread is logged
 * only if it works: it sleeps, writes, ends without ever having waited, or uses more CPU time
 * than starting and waking up occasionally take. */

enum { MAX_NATIVE_THREADS = 512, IDLE_CPU_NS = 3000000, IDLE_CPU_DIVISOR = 500 };
enum { THREAD_CHECK_INTERVAL_NS = 3000000 };
static struct native_thread {
    void *(*start)(void *), *argument;
    const char *library;
    int64_t started_at; /* 0 until the thread runs, and after it has been logged. */
    clockid_t cpu_clock;
    char is_used;
} native_threads[MAX_NATIVE_THREADS];
static int has_native_threads;
static __thread struct native_thread *this_native_thread;

static int64_t read_real_clock(clockid_t id) {
    struct timespec now = {0, 0};
    syscall(SYS_clock_gettime, id, &now);
    return now.tv_sec * SECOND + now.tv_nsec;
}

static void log_working_thread(struct native_thread *thread) {
    if (thread && __atomic_exchange_n(&thread->started_at, 0, __ATOMIC_SEQ_CST))
        log_native("threads ", thread->library);
}

static void check_cpu_time(struct native_thread *thread, int64_t now) {
    int64_t started_at = __atomic_load_n(&thread->started_at, __ATOMIC_SEQ_CST);
    int64_t limit = IDLE_CPU_NS + (now - started_at) / IDLE_CPU_DIVISOR;
    if (started_at && read_real_clock(thread->cpu_clock) > limit) log_working_thread(thread);
}

static void *run_native_thread(void *slot) {
    struct native_thread *thread = this_native_thread = slot;
    struct rusage usage;
    pthread_getcpuclockid(pthread_self(), &thread->cpu_clock);
    __atomic_store_n(&thread->started_at, read_real_clock(CLOCK_MONOTONIC), __ATOMIC_SEQ_CST);
    void *result = thread->start(thread->argument);
    if (!getrusage(RUSAGE_THREAD, &usage) && !usage.ru_nvcsw) log_working_thread(thread);
    check_cpu_time(thread, read_real_clock(CLOCK_MONOTONIC));
    this_native_thread = NULL;
    thread->started_at = 0;
    __atomic_clear(&thread->is_used, __ATOMIC_SEQ_CST);
    return result;
}

/* Return the library that a thread belongs to. Every std::thread starts in libstdc++, with an
 * object whose virtual table is in the library that created it. */
static const char *find_thread_library(void *start, void *argument) {
    Dl_info info, owner;
    if (!dladdr(start, &info)) return "a callback";
    if (strstr(info.dli_fname, "libstdc++") && argument && dladdr(*(void **)argument, &owner))
        return owner.dli_fname;
    return info.dli_fname;
}

int pthread_create(pthread_t *restrict id, const pthread_attr_t *restrict attributes,
                   void *(*start)(void *), void *restrict argument) {
    static int (*real)(pthread_t *, const pthread_attr_t *, void *(*)(void *), void *);
    static void *(*python_start)(void *);
    if (!real) real = find_real("pthread_create");
    if (start != python_start && is_in_interpreter(start)) python_start = start;
    if (start == python_start || !*weaklink_native_log)
        return real(id, attributes, start, argument);
    const char *library = find_thread_library(start, argument);
    for (int i = 0; i < MAX_NATIVE_THREADS; i++) {
        struct native_thread *thread = &native_threads[i];
        if (__atomic_test_and_set(&thread->is_used, __ATOMIC_SEQ_CST)) continue;
        thread->start = start, thread->argument = argument, thread->library = library;
        has_native_threads = 1;
        int error = real(id, attributes, run_native_thread, thread);
        if (error) __atomic_clear(&thread->is_used, __ATOMIC_SEQ_CST);
        return error;
    }
    log_native("threads ", library);
    return real(id, attributes, start, argument);
}

/* Called before each message to the simulator, because the process may be killed after it. */
static void log_nondeterminism(void) {
    static int64_t last_check;
    if (!*weaklink_native_log) return;
    dl_iterate_phdr(log_library, &(int){1});
    int64_t now = has_native_threads ? read_real_clock(CLOCK_MONOTONIC) : 0;
    if (now - last_check < THREAD_CHECK_INTERVAL_NS) return;
    last_check = now;
    for (int i = 0; i < MAX_NATIVE_THREADS; i++) check_cpu_time(&native_threads[i], now);
}

/* Clocks. Time does not advance while a program computes, so a busy wait on the clock would
 * never end. After many reads in one turn, the clock therefore leaps forward. clock.py has the
 * same constants, and explains them. */

enum { LEAP_NS = 100000, MAX_CLOCK_READS = 10000, READS_PER_LEAP = 100 };
enum { MAX_READ_STREAK = 500, READS_PER_FAST_LEAP = 4 };
enum { OFFSET, DELTA, PERIOD, READS, APPLIED_OFFSET };
static __thread int64_t last_turn, reads_this_turn, has_leapt;
int64_t weaklink_read_streak, weaklink_fast_until;

static void leap(void) {
    weaklink_now = (weaklink_now / LEAP_NS + 1) * LEAP_NS;
    has_leapt = 1;
}

static int64_t read_clock(void) {
    if (!has_turn) return weaklink_now;
    if (last_turn != weaklink_turn) {
        last_turn = weaklink_turn;
        reads_this_turn = has_leapt = 0;
    }
    if (++weaklink_read_streak > MAX_READ_STREAK && weaklink_now + LEAP_NS <= weaklink_fast_until) {
        leap();
        weaklink_read_streak -= READS_PER_FAST_LEAP;
    }
    if (++reads_this_turn > MAX_CLOCK_READS) {
        leap();
        reads_this_turn = MAX_CLOCK_READS - READS_PER_LEAP;
    }
    return weaklink_now;
}

static int64_t read_wall_clock(void) {
    int64_t now = read_clock(), offset = 0, *control = weaklink_clock;
    if (control) {
        offset = control[OFFSET];
        if (control[PERIOD] > 0 && now / control[PERIOD] % 2) offset += control[DELTA];
        control[APPLIED_OFFSET] = offset;
        control[READS]++;
    }
    return now + weaklink_wall + offset;
}

static int is_wall(clockid_t id) {
    return id == CLOCK_REALTIME || id == CLOCK_REALTIME_COARSE || id == CLOCK_TAI;
}

static struct timespec to_timespec(int64_t ns) {
    return (struct timespec){ns / SECOND, ns % SECOND};
}

int clock_gettime(clockid_t id, struct timespec *out) {
    if (weaklink_now < 0) return syscall(SYS_clock_gettime, id, out);
    *out = to_timespec(is_wall(id) ? read_wall_clock() : read_clock() + MONOTONIC_BASE_NS);
    return 0;
}

/* The C name differs, because the prototype of gettimeofday changed in glibc 2.31. */
int shim_gettimeofday(struct timeval *restrict, void *restrict) __asm__("gettimeofday");
int shim_gettimeofday(struct timeval *restrict out, void *restrict zone) {
    struct timespec now;
    (void)zone;
    clock_gettime(CLOCK_REALTIME, &now);
    *out = (struct timeval){now.tv_sec, now.tv_nsec / 1000};
    return 0;
}

time_t time(time_t *out) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    if (out) *out = now.tv_sec;
    return now.tv_sec;
}

int timespec_get(struct timespec *out, int base) {
    return base == TIME_UTC && !clock_gettime(CLOCK_REALTIME, out) ? base : 0;
}

/* After a leap, the rest of the simulation must catch up. A thread cannot yield in clock_gettime,
 * which allocators and the interpreter's locks also call. It yields when one of Python's clock
 * functions returns, where Python could switch threads or run a signal handler anyway. */

void *weaklink_after_leap; /* A Python function. */

/* Return a clock function's result, or NULL if a signal handler has raised an exception. The busy
 * wait continues afterwards, so its counters are restored. */
static void *yield_after_leap(void *result) {
    static void *(*call)(void *), (*release)(void *);
    if (!has_leapt || !result || !can_yield()) return result;
    if (!call) call = dlsym(RTLD_DEFAULT, "PyObject_CallNoArgs");
    if (!release) release = dlsym(RTLD_DEFAULT, "Py_DecRef");
    int64_t reads = reads_this_turn, streak = weaklink_read_streak;
    int tid = syscall(SYS_gettid), was_in_callback = threads_in_callback[tid];
    has_leapt = reads_this_turn = weaklink_read_streak = 0;
    threads_in_callback[tid] = 1;
    void *outcome = call(weaklink_after_leap);
    threads_in_callback[tid] = was_in_callback;
    last_turn = weaklink_turn;
    reads_this_turn = reads, weaklink_read_streak = streak;
    release(outcome ? outcome : result);
    return outcome ? result : NULL;
}

/* One wrapper for each function that clock.py wraps. None has more than four C arguments. */
#define FOR_EACH_CLOCK(X) X(0) X(1) X(2) X(3) X(4) X(5) X(6) X(7) X(8) X(9) X(10) X(11) X(12) \
    X(13) X(14) X(15) X(16) X(17)
#define DEFINE_CLOCK_WRAPPER(i) \
    void *(*weaklink_wrapped_clock_##i)(void *, void *, void *, void *); \
    void *weaklink_clock_wrapper_##i(void *a, void *b, void *c, void *d) { \
        return yield_after_leap(weaklink_wrapped_clock_##i(a, b, c, d)); \
    }
FOR_EACH_CLOCK(DEFINE_CLOCK_WRAPPER)

/* Sleeps block the process while simulated time advances. */

static int sleep_for(int64_t ns) {
    struct timespec remaining = to_timespec(ns);
    if (ns <= 0) return 0;
    log_working_thread(this_native_thread);
    if (weaklink_now < 0 || !has_turn || !weaklink_callback)
        return syscall(SYS_nanosleep, &remaining, NULL);
    call_python(CALL_SLEEP, -1, NULL, ns, 0);
    return 0;
}

int nanosleep(const struct timespec *duration, struct timespec *remaining) {
    if (remaining) *remaining = to_timespec(0);
    return sleep_for(duration->tv_sec * SECOND + duration->tv_nsec);
}

int clock_nanosleep(clockid_t id, int flags, const struct timespec *duration,
                    struct timespec *remaining) {
    struct timespec now = {0, 0};
    if (flags & TIMER_ABSTIME) clock_gettime(id, &now);
    if (remaining) *remaining = to_timespec(0);
    sleep_for((duration->tv_sec - now.tv_sec) * SECOND + duration->tv_nsec - now.tv_nsec);
    return 0;
}

int usleep(useconds_t us) { return sleep_for(us * INT64_C(1000)); }
unsigned sleep(unsigned seconds) { return sleep_for(seconds * SECOND); }

/* Timed waits on other threads. The caller computes the deadline from the simulated clock, but
 * the kernel uses the real one. Python waits for the GIL in this way a nondeterministic number
 * of times, so these waits must not count as clock reads. */

static struct timespec to_real_deadline(clockid_t id, const struct timespec *deadline) {
    struct timespec now;
    int64_t remaining = deadline->tv_sec * SECOND + deadline->tv_nsec - weaklink_now;
    if (weaklink_now < 0) return *deadline;
    remaining -= is_wall(id) ? weaklink_wall + (weaklink_clock ? weaklink_clock[OFFSET] : 0)
                             : MONOTONIC_BASE_NS;
    syscall(SYS_clock_gettime, id, &now);
    return to_timespec(now.tv_sec * SECOND + now.tv_nsec + (remaining > 0 ? remaining : 0));
}

int pthread_mutex_timedlock(pthread_mutex_t *lock, const struct timespec *deadline) {
    static int (*real)(pthread_mutex_t *, const struct timespec *);
    if (must_poll_mutex(lock)) return poll_mutex(lock, CLOCK_REALTIME, deadline);
    struct timespec real_deadline = to_real_deadline(CLOCK_REALTIME, deadline);
    if (!real) real = find_real("pthread_mutex_timedlock");
    return real(lock, &real_deadline);
}

int pthread_mutex_clocklock(pthread_mutex_t *lock, clockid_t id, const struct timespec *deadline) {
    static int (*real)(pthread_mutex_t *, clockid_t, const struct timespec *);
    if (must_poll_mutex(lock)) return poll_mutex(lock, id, deadline);
    struct timespec real_deadline = to_real_deadline(id, deadline);
    if (!real) real = find_real("pthread_mutex_clocklock");
    return real(lock, id, &real_deadline);
}

static int must_poll_rwlock(const pthread_rwlock_t *lock) {
    return has_flag(lock, shared_rwlock) && can_yield();
}

/* Each attempt is a timed wait that has already expired. Unlike a trylock, it reports EDEADLK. */
static int poll_rwlock(const char *timed_function, pthread_rwlock_t *lock, clockid_t id,
                       const struct timespec *deadline) {
    int (*attempt)(pthread_rwlock_t *, const struct timespec *) = find_real(timed_function);
    int error;
    do error = attempt(lock, &(struct timespec){0});
    while (error == ETIMEDOUT && wait_for_retry(id, deadline));
    return error;
}

#define DEFINE_RWLOCK_WAITS(untimed, timed, clocked) \
    int untimed(pthread_rwlock_t *lock) { \
        static int (*real)(pthread_rwlock_t *); \
        if (must_poll_rwlock(lock)) return poll_rwlock(#timed, lock, 0, NULL); \
        if (!real) real = find_real(#untimed); \
        return real(lock); \
    } \
    int timed(pthread_rwlock_t *lock, const struct timespec *deadline) { \
        static int (*real)(pthread_rwlock_t *, const struct timespec *); \
        if (must_poll_rwlock(lock)) return poll_rwlock(#timed, lock, CLOCK_REALTIME, deadline); \
        struct timespec real_deadline = to_real_deadline(CLOCK_REALTIME, deadline); \
        if (!real) real = find_real(#timed); \
        return real(lock, &real_deadline); \
    } \
    int clocked(pthread_rwlock_t *lock, clockid_t id, const struct timespec *deadline) { \
        static int (*real)(pthread_rwlock_t *, clockid_t, const struct timespec *); \
        if (must_poll_rwlock(lock)) return poll_rwlock(#timed, lock, id, deadline); \
        struct timespec real_deadline = to_real_deadline(id, deadline); \
        if (!real) real = find_real(#clocked); \
        return real(lock, id, &real_deadline); \
    }

DEFINE_RWLOCK_WAITS(pthread_rwlock_rdlock, pthread_rwlock_timedrdlock, pthread_rwlock_clockrdlock)
DEFINE_RWLOCK_WAITS(pthread_rwlock_wrlock, pthread_rwlock_timedwrlock, pthread_rwlock_clockwrlock)

int pthread_cond_timedwait(pthread_cond_t *c, pthread_mutex_t *m, const struct timespec *deadline) {
    static int (*real)(pthread_cond_t *, pthread_mutex_t *, const struct timespec *);
    /* The condition's clock is not accessible, but only wall clocks exceed 30 years. */
    clockid_t id = deadline->tv_sec > 1000000000 ? CLOCK_REALTIME : CLOCK_MONOTONIC;
    if (is_shared_condition(c) && can_yield()) return poll_condition(c, m, id, deadline);
    struct timespec real_deadline = to_real_deadline(id, deadline);
    if (has_turn) reads_this_turn--, weaklink_read_streak--;
    if (!real) real = find_real("pthread_cond_timedwait");
    return real(c, m, &real_deadline);
}

int pthread_cond_clockwait(pthread_cond_t *c, pthread_mutex_t *m, clockid_t id,
                           const struct timespec *deadline) {
    static int (*real)(pthread_cond_t *, pthread_mutex_t *, clockid_t, const struct timespec *);
    if (is_shared_condition(c) && can_yield()) return poll_condition(c, m, id, deadline);
    struct timespec real_deadline = to_real_deadline(id, deadline);
    if (!real) real = find_real("pthread_cond_clockwait");
    return real(c, m, id, &real_deadline);
}

int sem_clockwait(sem_t *s, clockid_t id, const struct timespec *deadline) {
    static int (*real)(sem_t *, clockid_t, const struct timespec *);
    if (is_shared_semaphore(s) && can_yield()) return poll_semaphore(s, id, deadline);
    struct timespec real_deadline = to_real_deadline(id, deadline);
    if (!real) real = find_real("sem_clockwait");
    return real(s, id, &real_deadline);
}

int sem_timedwait(sem_t *s, const struct timespec *deadline) {
    static int (*real)(sem_t *, const struct timespec *);
    if (is_shared_semaphore(s) && can_yield()) return poll_semaphore(s, CLOCK_REALTIME, deadline);
    struct timespec real_deadline = to_real_deadline(CLOCK_REALTIME, deadline);
    if (!real) real = find_real("sem_timedwait");
    return real(s, &real_deadline);
}

/* Disks. Files are real, but are never really synced. The simulator is notified instead, and
 * tracks what survives a power failure. Only changes in the node's data directory count. */

enum { SYNC_DELAY, DISK_FULL, REJECTED_WRITES = 5 };
char weaklink_data_dir[PATH_MAX];
int64_t weaklink_kill_countdown; /* Changes or syncs until the process is killed. 0: never. */

static int is_in_data_dir(const char *path) {
    size_t size = strlen(weaklink_data_dir);
    return size && !strncmp(path, weaklink_data_dir, size) && path[size] == '/';
}

/* Called before a file, given by path or descriptor, is changed. Count down to the kill point,
 * and return 0 with ENOSPC if the file would grow on a full disk. */
static int before_change(const char *path, int fd, int grows) {
    char link[40], resolved[PATH_MAX];
    int is_full = grows && weaklink_disk && weaklink_disk[DISK_FULL];
    if (!(has_turn && weaklink_kill_countdown) && !is_full) return 1;
    if (!path) {
        snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
        path = link;
    }
    if (!realpath(path, resolved) || !is_in_data_dir(resolved)) return 1;
    if (has_turn && weaklink_kill_countdown && !--weaklink_kill_countdown)
        call_python(CALL_KILL_POINT, -1, NULL, 0, 0);
    if (!is_full) return 1;
    weaklink_disk[REJECTED_WRITES]++;
    errno = ENOSPC;
    return 0;
}

enum { FIRST_CHANNEL_FD = 900 }; /* Descriptors from here up lead to the simulator (channel.py). */
enum { WATCH_LOG, WATCH_FILES };
int weaklink_watch_flags[2]; /* Whether triggers watch the log, and the data files. */

/* Report a change to a file, given by path or descriptor, so that a fault can trigger here. */
static void after_change(const char *path, int fd, int is_new) {
    char link[40], resolved[PATH_MAX];
    int is_log = !path && (fd == 1 || fd == 2), saved_errno = errno;
    if (!weaklink_watch_flags[is_log ? WATCH_LOG : WATCH_FILES] || fd >= FIRST_CHANNEL_FD) return;
    if (!has_turn || in_callback || !weaklink_callback) return;
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    if (is_log) {
        call_python(CALL_FILE_CHANGED, fd, NULL, 0, 0);
    } else if (realpath(path ? path : link, resolved) && is_in_data_dir(resolved)) {
        const char *name = resolved + strlen(weaklink_data_dir) + 1;
        call_python(CALL_FILE_CHANGED, fd, name, strlen(name), is_new);
    }
    errno = saved_errno;
}

/* The instant before a sync is also a kill point, because it matters in a power failure. */
void weaklink_before_sync(const char *path) { before_change(path, -1, 0); }

enum { ALL_FILES = -1 }; /* In place of a descriptor. */

static int is_attached(void) { return weaklink_now >= 0 && weaklink_callback; }

/* List a sync for the simulator to read later (disk.py). Device and inode 0 mean all files. */
void weaklink_list_sync(uint64_t device, uint64_t inode) {
    const char *list = getenv("WEAKLINK_SYNCED");
    int flags = O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC;
    int fd = list ? syscall(SYS_openat, AT_FDCWD, list, flags, 0600) : -1;
    if (fd < 0) return;
    dprintf(fd, "%ju %ju\n", (uintmax_t)device, (uintmax_t)inode);
    syscall(SYS_close, fd);
}

/* Threads that C code has started cannot ask the simulator. Nor can a shell's commands, or an
 * interpreter that is exiting, in which SQLite still moves its log into the database. */
static int sync_file(int fd) {
    struct stat file;
    if (is_attached() && has_turn) call_python(CALL_SYNC, fd, NULL, 0, 0);
    else if (fd == ALL_FILES) weaklink_list_sync(0, 0);
    else if (!fstat(fd, &file) && S_ISREG(file.st_mode))
        weaklink_list_sync(file.st_dev, file.st_ino);
    return 0;
}

static int is_synchronous(int fd) {
    int mode = fcntl(fd, F_GETFL);
    return mode >= 0 && mode & O_DSYNC;
}

/* Sync a file after a write, if its descriptor or the RWF_ flags say so. Return `size`. */
static ssize_t sync_write(int fd, ssize_t size, int flags) {
    if (size <= 0 || (is_attached() && !*weaklink_data_dir)) return size;
    if (flags & (RWF_DSYNC | RWF_SYNC) || is_synchronous(fd)) sync_file(fd);
    return size;
}

/* Set a file's timestamps from the node's simulated clock, because programs use them to detect
 * stale locks. The arguments are those of utimensat(2); NULL times mean now. */
static int set_file_times(int fd, const char *path, const struct timespec *requested, int flags) {
    int64_t now = weaklink_now + weaklink_wall + (weaklink_clock ? weaklink_clock[OFFSET] : 0);
    struct timespec times[2] = {to_timespec(now), to_timespec(now)};
    if (weaklink_now < 0) return syscall(SYS_utimensat, fd, path, requested, flags);
    for (int i = 0; requested && i < 2; i++)
        if (requested[i].tv_nsec != UTIME_NOW) times[i] = requested[i];
    if (!syscall(SYS_utimensat, fd, path, times, flags)) return 0;
    return syscall(SYS_utimensat, fd, path, requested, flags); /* Another user owns the file. */
}

int utimensat(int fd, const char *path, const struct timespec times[2], int flags) {
    return set_file_times(fd, path, times, flags);
}
int futimens(int fd, const struct timespec times[2]) { return set_file_times(fd, NULL, times, 0); }

int mkdir(const char *path, mode_t mode) {
    if (syscall(SYS_mkdirat, AT_FDCWD, path, mode)) return -1;
    set_file_times(AT_FDCWD, path, NULL, 0);
    return 0;
}

static char is_random_fd[FIRST_CHANNEL_FD];

ssize_t getrandom(void *buf, size_t size, unsigned flags);

/* Open a replacement for one of the kernel's UUID files. The boot ID is a constant, because all
 * processes on a machine share it. */
static int open_uuid_file(int is_boot_id, int flags) {
    unsigned char bytes[16] = {0};
    char text[] = "xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx\n";
    int fd = syscall(SYS_memfd_create, "uuid", flags & O_CLOEXEC ? MFD_CLOEXEC : 0);
    if (fd < 0) return -1;
    if (fd < FIRST_CHANNEL_FD) is_random_fd[fd] = 0;
    if (!is_boot_id) getrandom(bytes, sizeof bytes, 0);
    bytes[6] = (bytes[6] & 0x0f) | 0x40; /* Version 4. */
    bytes[8] = (bytes[8] & 0x3f) | 0x80;
    for (int i = 0; i < 32; i++)
        *strchr(text, 'x') = "0123456789abcdef"[bytes[i / 2] >> (i % 2 ? 0 : 4) & 0xf];
    syscall(SYS_pwrite64, fd, text, sizeof text - 1, 0L);
    return fd;
}

int open64(const char *path, int flags, ...) {
    va_list args;
    va_start(args, flags);
    int mode = va_arg(args, int);
    va_end(args);
    if (has_turn && !strcmp(path, "/proc/sys/kernel/random/uuid")) return open_uuid_file(0, flags);
    if (has_turn && !strcmp(path, "/proc/sys/kernel/random/boot_id"))
        return open_uuid_file(1, flags);
    int is_created = flags & O_CREAT && access(path, F_OK), is_new = is_created || flags & O_TRUNC;
    int fd = syscall(SYS_openat, AT_FDCWD, path, flags, mode);
    if (fd >= 0 && is_new && strncmp(path, "/dev/", 5)) set_file_times(fd, NULL, NULL, 0);
    if (fd >= 0 && fd < FIRST_CHANNEL_FD)
        is_random_fd[fd] = !strcmp(path, "/dev/urandom") || !strcmp(path, "/dev/random");
    if (fd >= 0 && is_new) after_change(path, -1, is_created);
    return fd;
}
int open(const char *path, int flags, ...) __attribute__((alias("open64")));

/* Update the timestamps and triggers after a write, and sync it if it is synchronous. */
static ssize_t after_write(int fd, ssize_t size, int flags) {
    struct stat file;
    if (has_turn && fd < FIRST_CHANNEL_FD) weaklink_read_streak = 0;
    log_working_thread(this_native_thread);
    if (size > 0 && fd > 2 && fd < FIRST_CHANNEL_FD && !fstat(fd, &file) && S_ISREG(file.st_mode))
        set_file_times(fd, NULL, NULL, 0);
    if (size > 0) after_change(NULL, fd, 0);
    return sync_write(fd, size, flags);
}

static int is_simulated_socket(int fd);
static long socket_call(int call_id, int fd, const void *data, long size, long extra);

ssize_t write(int fd, const void *buf, size_t size) {
    if (fd >= FIRST_CHANNEL_FD && has_turn) log_nondeterminism();
    if (is_simulated_socket(fd)) return socket_call(CALL_SEND, fd, buf, size, 0);
    return before_change(NULL, fd, 1) ? after_write(fd, syscall(SYS_write, fd, buf, size), 0) : -1;
}

ssize_t pwrite64(int fd, const void *buf, size_t size, off64_t offset) {
    if (!before_change(NULL, fd, 1)) return -1;
    return after_write(fd, syscall(SYS_pwrite64, fd, buf, size, offset), 0);
}
ssize_t pwrite(int fd, const void *buf, size_t size, off_t offset) {
    return pwrite64(fd, buf, size, offset);
}

ssize_t writev(int fd, const struct iovec *buf, int count) {
    if (!before_change(NULL, fd, 1)) return -1;
    return after_write(fd, syscall(SYS_writev, fd, buf, count), 0);
}

static long (*get_real_syscall(void))(long, ...) {
    static long (*real)(long, ...);
    if (!real) real = dlsym(RTLD_NEXT, "syscall");
    return real;
}

ssize_t pwritev64v2(int fd, const struct iovec *buf, int count, off64_t offset, int flags) {
    if (!before_change(NULL, fd, 1)) return -1;
    ssize_t size = get_real_syscall()(SYS_pwritev2, fd, buf, count, offset, 0L, flags);
    return after_write(fd, size, flags);
}
ssize_t pwritev2(int fd, const struct iovec *buf, int count, off_t offset, int flags) {
    return pwritev64v2(fd, buf, count, offset, flags);
}
ssize_t pwritev64(int fd, const struct iovec *buf, int count, off64_t offset) {
    if (!before_change(NULL, fd, 1)) return -1;
    return after_write(fd, syscall(SYS_pwritev, fd, buf, count, offset, 0L), 0);
}
ssize_t pwritev(int fd, const struct iovec *buf, int count, off_t offset) {
    return pwritev64(fd, buf, count, offset);
}

ssize_t sendfile64(int fd, int source, off64_t *from, size_t size) {
    return sync_write(fd, syscall(SYS_sendfile, fd, source, from, size), 0);
}
ssize_t sendfile(int fd, int source, off_t *from, size_t size) {
    return sendfile64(fd, source, (off64_t *)from, size);
}

ssize_t copy_file_range(int source, off64_t *from, int fd, off64_t *to, size_t size,
                        unsigned flags) {
    return sync_write(fd, syscall(SYS_copy_file_range, source, from, fd, to, size, flags), 0);
}

ssize_t splice(int source, off64_t *from, int fd, off64_t *to, size_t size, unsigned flags) {
    return sync_write(fd, syscall(SYS_splice, source, from, fd, to, size, flags), 0);
}

int ftruncate64(int fd, off64_t size) {
    if (!before_change(NULL, fd, 0) || syscall(SYS_ftruncate, fd, size)) return -1;
    after_change(NULL, fd, 0);
    return 0;
}
int ftruncate(int fd, off_t size) { return ftruncate64(fd, size); }

int rename(const char *old_path, const char *new_path) {
    if (!before_change(old_path, -1, 0) ||
        syscall(SYS_renameat2, AT_FDCWD, old_path, AT_FDCWD, new_path, 0))
        return -1;
    after_change(new_path, -1, 1);
    return 0;
}

int unlink(const char *path) {
    return before_change(path, -1, 0) ? syscall(SYS_unlinkat, AT_FDCWD, path, 0) : -1;
}

int fsync(int fd) { return fcntl(fd, F_GETFD) < 0 ? -1 : sync_file(fd); }
int fdatasync(int fd) { return fsync(fd); }
void sync(void) { sync_file(ALL_FILES); }

/* The simulator mounts directories apart that would share a disk. So only a file system without
 * storage, such as /proc, counts as another one. */
int syncfs(int fd) {
    struct statfs synced, data;
    if (fstatfs(fd, &synced)) return -1;
    int is_other = !synced.f_blocks && !statfs(weaklink_data_dir, &data) &&
                   synced.f_type != data.f_type;
    return is_other ? 0 : sync_file(ALL_FILES);
}

int msync(void *address, size_t size, int flags) {
    if (!(flags & MS_SYNC) || !size) return 0;
    if (is_attached()) call_python(CALL_MSYNC, -1, address, size, has_turn);
    else weaklink_list_sync(0, 0);
    return 0;
}

/* Submit one request of Linux's AIO. Without O_DIRECT, a write is in the file when that returns. */
static int submit_request(aio_context_t context, struct iocb *request) {
    int fd = request->aio_fildes, command = request->aio_lio_opcode, mode = fcntl(fd, F_GETFL);
    int is_write = command == IOCB_CMD_PWRITE || command == IOCB_CMD_PWRITEV;
    int is_direct = is_write && mode >= 0 && mode & O_DIRECT;
    if (is_direct) fcntl(fd, F_SETFL, mode & ~O_DIRECT);
    int is_submitted = get_real_syscall()(SYS_io_submit, context, 1L, &request) == 1;
    if (is_direct) fcntl(fd, F_SETFL, mode);
    if (!is_submitted) return 0;
    if (is_write) sync_write(fd, 1, request->aio_rw_flags);
    if (command == IOCB_CMD_FSYNC || command == IOCB_CMD_FDSYNC) fsync(fd);
    return 1;
}

static long submit_requests(aio_context_t context, long count, struct iocb **requests) {
    for (long i = 0; i < count; i++)
        if (!submit_request(context, requests[i])) return i ? i : -1;
    return count;
}

/* glibc's own writes and syncs bypass the shim. The simulator then keeps the node's data. */

static void report_unseen_syncs(const char *cause) {
    if (is_attached() && !in_callback) call_python(CALL_UNSEEN_SYNCS, -1, cause, 0, 0);
}

FILE *fdopen(int fd, const char *mode) {
    static FILE *(*real)(int, const char *);
    if (is_synchronous(fd)) report_unseen_syncs("a stdio stream with O_SYNC or O_DSYNC");
    if (!real) real = dlsym(RTLD_NEXT, "fdopen");
    return real(fd, mode);
}

#define POSIX_AIO(suffix) \
    int aio_fsync##suffix(int operation, struct aiocb##suffix *request) { \
        int (*real)(int, struct aiocb##suffix *) = dlsym(RTLD_NEXT, "aio_fsync" #suffix); \
        report_unseen_syncs("POSIX AIO"); \
        return real(operation, request); \
    } \
    int aio_write##suffix(struct aiocb##suffix *request) { \
        int (*real)(struct aiocb##suffix *) = dlsym(RTLD_NEXT, "aio_write" #suffix); \
        if (is_synchronous(request->aio_fildes)) report_unseen_syncs("POSIX AIO"); \
        return real(request); \
    }
POSIX_AIO()
POSIX_AIO(64)

/* Deterministic system randomness (splitmix64) for C code, such as SQLite and Rust libraries. */

uint64_t weaklink_rng_state;

ssize_t getrandom(void *buf, size_t size, unsigned flags) {
    if (!has_turn) return syscall(SYS_getrandom, buf, size, flags);
    /* Hash table seeds may be shared between forks, so they are not counted. Rust's standard
     * library requests them with a flag, and pydantic requests 64 bytes. */
    weaklink_access_count += size && size != 64 && !flags;
    for (size_t i = 0; i < size; i++) {
        uint64_t bits = weaklink_rng_state += UINT64_C(0x9e3779b97f4a7c15);
        bits = (bits ^ bits >> 30) * UINT64_C(0xbf58476d1ce4e5b9);
        bits = (bits ^ bits >> 27) * UINT64_C(0x94d049bb133111eb);
        ((unsigned char *)buf)[i] = bits >> 56;
    }
    return size;
}

int getentropy(void *buf, size_t size) { return getrandom(buf, size, 0) < 0 ? -1 : 0; }

/* DuckDB and older Rust libraries bypass the wrapper of getrandom, and AIO has no wrappers. */
long syscall(long number, ...) {
    long arg[6];
    va_list args;
    va_start(args, number);
    for (int i = 0; i < 6; i++) arg[i] = va_arg(args, long);
    va_end(args);
    if (number == SYS_getrandom && has_turn) return getrandom((void *)arg[0], arg[1], arg[2]);
    switch (number) {
    case SYS_fsync:
    case SYS_fdatasync: return fsync(arg[0]);
    case SYS_syncfs: return syncfs(arg[0]);
    case SYS_sync: return sync(), 0;
    case SYS_msync: return msync((void *)arg[0], arg[1], arg[2]);
    case SYS_pwritev2: return pwritev2(arg[0], (void *)arg[1], arg[2], arg[3], arg[5]);
    case SYS_io_submit: return submit_requests(arg[0], arg[1], (void *)arg[2]);
    }
    return get_real_syscall()(number, arg[0], arg[1], arg[2], arg[3], arg[4], arg[5]);
}

/* glibc's versions make the system call directly. */
void arc4random_buf(void *buf, size_t size) { getrandom(buf, size, 0); }
uint32_t arc4random(void) {
    uint32_t value;
    return getrandom(&value, sizeof value, 0), value;
}
uint32_t arc4random_uniform(uint32_t bound) {
    uint64_t value;
    return getrandom(&value, sizeof value, 0), bound ? value % bound : 0;
}

/* std::random_device::_M_getval() of libstdc++, which would use RDSEED or RDRAND. */
unsigned _ZNSt13random_device9_M_getvalEv(void *device) { return (void)device, arc4random(); }

/* Network interfaces. Every simulated host has lo and eth0. */

uint32_t weaklink_address; /* Of eth0, in network byte order. */
enum { INTERFACE_COUNT = 2 };

struct interface {
    char name[IF_NAMESIZE];
    unsigned flags, mtu;
    struct sockaddr_in address, netmask, broadcast;
    struct sockaddr_ll hardware;
};

static struct sockaddr_in to_sockaddr(uint32_t address) {
    return (struct sockaddr_in){.sin_family = AF_INET, .sin_addr = {address}};
}

/* Return the interface with this index, which starts at 1. */
static struct interface get_interface(int index) {
    int is_loopback = index == 1;
    uint32_t address = is_loopback ? htonl(INADDR_LOOPBACK) : weaklink_address;
    uint32_t netmask = htonl(is_loopback ? 0xff000000 : 0xffffff00);
    struct interface found = {
        .flags = IFF_UP | IFF_RUNNING | (is_loopback ? IFF_LOOPBACK : IFF_BROADCAST),
        .mtu = is_loopback ? 65536 : 1500,
        .address = to_sockaddr(address),
        .netmask = to_sockaddr(netmask),
        .broadcast = to_sockaddr(address | ~netmask),
        .hardware = {.sll_family = AF_PACKET, .sll_ifindex = index, .sll_halen = 6,
                     .sll_hatype = is_loopback ? ARPHRD_LOOPBACK : ARPHRD_ETHER},
    };
    strcpy(found.name, is_loopback ? "lo" : "eth0");
    if (!is_loopback) {
        found.hardware.sll_addr[0] = 2; /* A locally administered address. */
        memcpy(found.hardware.sll_addr + 2, &address, sizeof address);
    }
    weaklink_access_count++; /* A fork server does not know the address yet. */
    return found;
}

int getifaddrs(struct ifaddrs **out) {
    struct {
        struct ifaddrs entries[2 * INTERFACE_COUNT];
        struct interface interfaces[INTERFACE_COUNT];
    } *list = calloc(1, sizeof *list);
    if (!list) return -1;
    for (int i = 0; i < INTERFACE_COUNT; i++) {
        struct interface *item = &list->interfaces[i];
        struct ifaddrs *link = &list->entries[2 * i], *inet = link + 1;
        *item = get_interface(i + 1);
        *link = *inet = (struct ifaddrs){.ifa_name = item->name, .ifa_flags = item->flags};
        link->ifa_addr = (struct sockaddr *)&item->hardware;
        link->ifa_next = inet;
        inet->ifa_addr = (struct sockaddr *)&item->address;
        inet->ifa_netmask = (struct sockaddr *)&item->netmask;
        if (item->flags & IFF_BROADCAST) inet->ifa_broadaddr = (struct sockaddr *)&item->broadcast;
        if (i + 1 < INTERFACE_COUNT) inet->ifa_next = inet + 1;
    }
    *out = list->entries;
    return 0;
}

void freeifaddrs(struct ifaddrs *list) { free(list); }

unsigned if_nametoindex(const char *name) {
    for (int index = 1; index <= INTERFACE_COUNT; index++)
        if (!strncmp(name, get_interface(index).name, IF_NAMESIZE)) return index;
    return errno = ENODEV, 0;
}

char *if_indextoname(unsigned index, char name[IF_NAMESIZE]) {
    if (index < 1 || index > INTERFACE_COUNT) return errno = ENXIO, NULL;
    return strcpy(name, get_interface(index).name);
}

struct if_nameindex *if_nameindex(void) {
    struct if_nameindex *list = calloc(INTERFACE_COUNT + 1, sizeof *list);
    for (int i = 0; list && i < INTERFACE_COUNT; i++)
        list[i] = (struct if_nameindex){i + 1, strdup(get_interface(i + 1).name)};
    return list;
}

void if_freenameindex(struct if_nameindex *list) {
    for (struct if_nameindex *item = list; item->if_index; item++) free(item->if_name);
    free(list);
}

static int list_interfaces(struct ifconf *list) {
    int count = list->ifc_req ? list->ifc_len / (int)sizeof(struct ifreq) : INTERFACE_COUNT;
    if (count > INTERFACE_COUNT) count = INTERFACE_COUNT;
    for (int i = 0; list->ifc_req && i < count; i++) {
        struct interface item = get_interface(i + 1);
        memcpy(list->ifc_req[i].ifr_name, item.name, IF_NAMESIZE);
        memcpy(&list->ifc_req[i].ifr_addr, &item.address, sizeof item.address);
    }
    list->ifc_len = count * sizeof(struct ifreq);
    return 0;
}

static int query_interface(unsigned long request, struct ifreq *query) {
    int index = if_nametoindex(query->ifr_name);
    if (!index) return -1;
    struct interface item = get_interface(index);
    switch (request) {
    case SIOCGIFADDR: memcpy(&query->ifr_addr, &item.address, sizeof item.address); break;
    case SIOCGIFNETMASK: memcpy(&query->ifr_addr, &item.netmask, sizeof item.netmask); break;
    case SIOCGIFBRDADDR: memcpy(&query->ifr_addr, &item.broadcast, sizeof item.broadcast); break;
    case SIOCGIFFLAGS: query->ifr_flags = item.flags; break;
    case SIOCGIFMTU: query->ifr_mtu = item.mtu; break;
    case SIOCGIFINDEX: query->ifr_ifindex = index; break;
    case SIOCGIFHWADDR:
        query->ifr_hwaddr.sa_family = item.hardware.sll_hatype;
        memcpy(query->ifr_hwaddr.sa_data, item.hardware.sll_addr, item.hardware.sll_halen);
        break;
    default: return errno = EOPNOTSUPP, -1;
    }
    return 0;
}

int ioctl(int fd, unsigned long request, ...) {
    va_list args;
    va_start(args, request);
    void *argument = va_arg(args, void *);
    va_end(args);
    if (weaklink_now < 0 || request < SIOCGIFCONF || request > SIOCGIFINDEX)
        return syscall(SYS_ioctl, fd, request, argument);
    return request == SIOCGIFCONF ? list_interfaces(argument) : query_interface(request, argument);
}

/* TCP sockets of C code, such as libpq's, are forwarded to Python's simulated sockets. */

static char simulated_sockets[1 << 16]; /* By descriptor. */
static int is_simulated_socket(int fd) {
    return weaklink_callback && fd >= 0 && fd < (int)sizeof simulated_sockets &&
           simulated_sockets[fd];
}

/* An unsupported operation kills the process with SIGSYS, as opening a real socket does. */
static void trap_if(int condition) {
    if (condition) raise(SIGSYS);
}

static long socket_call(int call_id, int fd, const void *data, long size, long extra) {
    trap_if(!has_turn);
    long result = call_python(call_id, fd, data, size, extra);
    if (result >= 0) return result;
    errno = -result;
    return -1;
}

int socket(int family, int type, int protocol) {
    int is_tcp = (family == AF_INET || family == AF_INET6) && (type & 0xf) == SOCK_STREAM;
    if (!is_tcp || !has_turn || !weaklink_callback)
        return syscall(SYS_socket, family, type, protocol);
    int fd = socket_call(CALL_SOCKET, -1, NULL, family, type);
    if (fd >= 0 && fd < (int)sizeof simulated_sockets) simulated_sockets[fd] = 1;
    return fd;
}

int connect(int fd, const struct sockaddr *address, socklen_t size) {
    if (is_simulated_socket(fd)) return socket_call(CALL_CONNECT, fd, address, size, 0);
    return syscall(SYS_connect, fd, address, size);
}

ssize_t send(int fd, const void *buf, size_t size, int flags) {
    if (is_simulated_socket(fd)) return socket_call(CALL_SEND, fd, buf, size, flags);
    return syscall(SYS_sendto, fd, buf, size, flags, NULL, 0);
}

ssize_t recv(int fd, void *buf, size_t size, int flags) {
    if (is_simulated_socket(fd)) return socket_call(CALL_RECV, fd, buf, size, flags);
    return syscall(SYS_recvfrom, fd, buf, size, flags, NULL, NULL);
}

ssize_t read(int fd, void *buf, size_t size) {
    if (is_simulated_socket(fd)) return recv(fd, buf, size, 0);
    if (fd >= 0 && fd < FIRST_CHANNEL_FD && is_random_fd[fd]) return getrandom(buf, size, 0);
    return syscall(SYS_read, fd, buf, size);
}

int shutdown(int fd, int how) {
    return is_simulated_socket(fd) ? socket_call(CALL_SHUTDOWN, fd, NULL, how, 0)
                                   : syscall(SYS_shutdown, fd, how);
}

int poll(struct pollfd *fds, nfds_t count, int ms) {
    struct timespec timeout = to_timespec(ms * INT64_C(1000000));
    for (nfds_t i = 0; i < count; i++)
        if (is_simulated_socket(fds[i].fd)) return socket_call(CALL_POLL, -1, fds, count, ms);
    return syscall(SYS_ppoll, fds, count, ms < 0 ? NULL : &timeout, NULL, 0);
}

/* The variants of recv, read and poll that _FORTIFY_SOURCE uses. */
ssize_t __recv_chk(int fd, void *buf, size_t size, size_t buf_size, int flags) {
    return (void)buf_size, recv(fd, buf, size, flags);
}
ssize_t __read_chk(int fd, void *buf, size_t size, size_t buf_size) {
    return (void)buf_size, read(fd, buf, size);
}
int __poll_chk(struct pollfd *fds, nfds_t count, int ms, size_t buf_size) {
    return (void)buf_size, poll(fds, count, ms);
}

int close(int fd) {
    if (fd >= 0 && fd < FIRST_CHANNEL_FD) is_random_fd[fd] = 0;
    if (!is_simulated_socket(fd)) return syscall(SYS_close, fd);
    simulated_sockets[fd] = 0;
    return socket_call(CALL_CLOSE, fd, NULL, 0, 0);
}

int bind(int fd, const struct sockaddr *address, socklen_t size) {
    trap_if(is_simulated_socket(fd));
    return syscall(SYS_bind, fd, address, size);
}

ssize_t sendmsg(int fd, const struct msghdr *message, int flags) {
    trap_if(is_simulated_socket(fd));
    return syscall(SYS_sendmsg, fd, message, flags);
}

int epoll_ctl(int epoll, int op, int fd, struct epoll_event *event) {
    trap_if(is_simulated_socket(fd));
    return syscall(SYS_epoll_ctl, epoll, op, fd, event);
}

int epoll_wait(int epoll, struct epoll_event *events, int max_events, int ms) {
    trap_if(has_turn && weaklink_callback && ms); /* It would block forever. */
    return syscall(SYS_epoll_pwait, epoll, events, max_events, ms, NULL, 0);
}

int setsockopt(int fd, int level, int name, const void *buf, socklen_t size) {
    int is_server = level == SOL_SOCKET && (name == SO_REUSEADDR || name == SO_REUSEPORT);
    trap_if(is_simulated_socket(fd) && is_server);
    if (!is_simulated_socket(fd)) return syscall(SYS_setsockopt, fd, level, name, buf, size);
    return socket_call(CALL_SETSOCKOPT, fd, buf, size, (long)level << 16 | name);
}

int getsockopt(int fd, int level, int name, void *restrict buf, socklen_t *restrict size) {
    if (!is_simulated_socket(fd)) return syscall(SYS_getsockopt, fd, level, name, buf, size);
    *(int *)buf = call_python(CALL_GETSOCKOPT, fd, NULL, level, name);
    *size = sizeof(int);
    return 0;
}

int getsockname(int fd, struct sockaddr *restrict out, socklen_t *restrict size) {
    if (is_simulated_socket(fd)) return socket_call(CALL_GETSOCKNAME, fd, out, *size = 16, 0);
    return syscall(SYS_getsockname, fd, out, size);
}

int getpeername(int fd, struct sockaddr *restrict out, socklen_t *restrict size) {
    if (is_simulated_socket(fd)) return socket_call(CALL_GETPEERNAME, fd, out, *size = 16, 0);
    return syscall(SYS_getpeername, fd, out, size);
}

int getaddrinfo(const char *restrict host, const char *restrict port,
                const struct addrinfo *restrict hints, struct addrinfo **restrict out) {
    static int (*real)(const char *, const char *, const struct addrinfo *, struct addrinfo **);
    char address[64]; /* The simulator resolves host names. */
    if (!real) real = find_real("getaddrinfo");
    if (host && weaklink_callback && has_turn) {
        long size = strlen(host) < sizeof address ? (long)strlen(host) : -1;
        if (size < 0) return EAI_NONAME;
        memcpy(address, host, size + 1);
        if (call_python(CALL_RESOLVE_HOST, -1, address, size, sizeof address) < 0)
            return EAI_NONAME;
        host = address;
    }
    return real(host, port, hints, out);
}
