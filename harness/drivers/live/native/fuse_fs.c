/* A FUSE file system that tracks which data has been synced.
 *
 * Usage: fuse_fs WORK_DIR SYNCED_DIR MOUNTPOINT CONTROL_FILE [LOG_DIR]
 * It runs in the foreground until it is unmounted.
 *
 * Every operation is applied to WORK_DIR. Data that a program has fsynced is also copied to
 * SYNCED_DIR, which therefore always holds what would survive the loss of all unsynced data.
 * Directory operations (create, rename, unlink, mkdir) are applied to both at once. A file's size
 * and contents become durable when it is fsynced. This only models a power failure; LazyFS (Ramos
 * et al., 2023) uses the same model. With LOG_DIR, directory operations and syncs are also logged,
 * so that a power failure can undo the unsynced ones (see disks/directory_log.py).
 *
 * CONTROL_FILE is the node's disk control file (see disks/disk_control.py). It sets
 * the delay of each sync, whether the disk is full, and which calls fail with EIO. It receives the
 * counts of the affected calls. Calls that Linux supports and this does not are named on standard
 * error (see disks/disk_log.py).
 *
 * Modifications are serialized by one lock, which is not held during the delay of a slow sync.
 * However, Linux locks a file while FUSE syncs it, so no write could overlap that delay. The node's
 * tracker therefore delays the syncs that it intercepts, and only announces their beginning and
 * their end here. disks/fuse_syncs.py lists the syncs that are left to `delay_sync`.
 */
#define FUSE_USE_VERSION 31
#define _GNU_SOURCE
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <ftw.h>
#include <fuse.h>
#include <fuse_lowlevel.h>
#include <limits.h>
#include <linux/fuse.h>
#include <pthread.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/types.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

static const char *work_dir, *synced_dir, *log_dir;
static int log_fd = -1;

enum {
    DELAY_SLOT, FULL_SLOT, INODE_SLOT, SYNCED_SIZE_SLOT,
    DELAYED_SYNCS_SLOT, REJECTED_WRITES_SLOT,
    FAILING_CALL_SLOT, ERRORS_LEFT_SLOT, ERROR_COUNT_SLOT, LAST_ERROR_TIME_SLOT, STALE_CACHE_SLOT,
    BLIND_SLOT, GLOB_SLOT, SLOT_COUNT = GLOB_SLOT + PATH_MAX / sizeof(int64_t)
};
enum { FAILING_WRITE = 1, FAILING_SYNC = 2 }; /* The values of FAILING_CALL_SLOT. */
static volatile int64_t *control;

static pthread_mutex_t fs_mutex = PTHREAD_MUTEX_INITIALIZER;
static void unlock_fs(int *guard) { pthread_mutex_unlock(&fs_mutex); }
#define LOCK_UNTIL_RETURN \
    __attribute__((cleanup(unlock_fs))) int guard = pthread_mutex_lock(&fs_mutex)

/* Return whether the disk has free space. If not, count a rejected write. */
static int check_space(void) {
    if (control[FULL_SLOT]) control[REJECTED_WRITES_SLOT]++;
    return !control[FULL_SLOT];
}

/* Byte ranges [start, end) that cover all writes to a file since its last fsync. They may cover
 * more, which only costs time. One range would span a whole preallocated log or table. */
enum { MAX_RANGES = 32 };
struct byte_range {
    off_t start, end;
};
struct changes {
    int exist; /* Whether the size or the contents have changed. */
    int range_count;
    struct byte_range ranges[MAX_RANGES];
};
/* A sync of one file that the tracker has announced. */
struct begun_sync {
    pid_t thread;
    int has_ended; /* The thread's next sync of the file completes this one. */
    int copy_fd;   /* The file's size and covered ranges, as they were at the beginning. */
    struct changes covered, later;
    struct begun_sync *older;
};
struct dirty_file {
    dev_t dev;
    ino_t ino;
    struct dirty_file *next;
    struct changes unsynced;
    uint32_t last_error; /* The value of `failed_syncs` after its last failed sync. */
    struct begun_sync *begun_syncs;
};
static struct dirty_file *dirty_files;

/* As on Linux since 4.13, a failed sync is reported once to each descriptor that was open then. */
enum { MAX_FDS = 1 << 20, PAGE_BYTES = 4096 };
static uint32_t failed_syncs, failed_syncs_seen_by_fd[MAX_FDS];

/* A file of O_TMPFILE has a hidden name until the descriptor that created it is closed. */
#define UNNAMED_PREFIX ".fuse_hidden_unnamed"
static char is_unnamed_fd[MAX_FDS];

/* The tracker's announcements. Their argument is the syncing thread. On a directory, they stand for
 * sync() or syncfs(), which Linux does not pass to FUSE. */
enum { BEGIN_SYNC = _IOW('W', 1, pid_t), END_SYNC = _IOW('W', 2, pid_t) };
enum { WEAKLINK_THREAD = 0 }; /* Weaklink's own END_SYNC needs no beginning, and never fails. */

static int refuse(const char *call, int error) {
    static const char *latest;
    if (call != latest) fprintf(stderr, "refused: %s\n", call);
    latest = call;
    return -error;
}

#define DECLARE_PATH(dir, path, out) \
    char out[PATH_MAX]; \
    if (snprintf(out, PATH_MAX, "%s%s", dir, path) >= PATH_MAX) return -ENAMETOOLONG
#define APPLY_TO_BOTH(call_on_work, call_on_synced) \
    do { \
        if ((call_on_work) == -1) return -errno; \
        if ((call_on_synced) == -1 && errno != ENOENT) return -errno; \
    } while (0)

static struct dirty_file *find_dirty_file(const struct stat *st) {
    for (struct dirty_file *file = dirty_files; file; file = file->next)
        if (file->dev == st->st_dev && file->ino == st->st_ino) return file;
    return NULL;
}

/* Return the entry of an open file, creating an empty one if needed, or NULL on error. */
static struct dirty_file *get_dirty_file(int fd) {
    struct stat st;
    if (fstat(fd, &st) == -1) return NULL;
    struct dirty_file *file = find_dirty_file(&st);
    if (file) return file;
    file = calloc(1, sizeof *file);
    if (file == NULL) return NULL;
    *file = (struct dirty_file){st.st_dev, st.st_ino, dirty_files};
    return dirty_files = file;
}

/* Remove a thread's sync from those that have begun, and return it, or NULL if it has none. */
static struct begun_sync *take_begun_sync(struct dirty_file *file, pid_t thread) {
    for (struct begun_sync **link = &file->begun_syncs; *link; link = &(*link)->older)
        if ((*link)->thread == thread) {
            struct begun_sync *sync = *link;
            *link = sync->older;
            return sync;
        }
    return NULL;
}

static struct begun_sync *find_begun_sync(const struct dirty_file *file, pid_t thread) {
    struct begun_sync *sync = file->begun_syncs;
    while (sync && sync->thread != thread) sync = sync->older;
    return sync;
}

static void drop_copy(struct begun_sync *sync) {
    if (sync->covered.exist) close(sync->copy_fd);
    sync->covered.exist = 0;
}

static void free_begun_sync(struct begun_sync *sync) {
    if (sync) drop_copy(sync);
    free(sync);
}

/* Drop the entry of a file that is about to be deleted, since its inode number may be reused. */
static void drop_dirty_file(const char *path) {
    struct stat st;
    if (lstat(path, &st) == -1 || st.st_nlink > 1) return;
    for (struct dirty_file **file = &dirty_files; *file; file = &(*file)->next)
        if ((*file)->dev == st.st_dev && (*file)->ino == st.st_ino) {
            struct dirty_file *removed = *file;
            *file = removed->next;
            while (removed->begun_syncs)
                free_begun_sync(take_begun_sync(removed, removed->begun_syncs->thread));
            free(removed);
            return;
        }
}

/* Return the number of bytes between two ranges, which is negative if they overlap. */
static off_t measure_gap(struct byte_range first, struct byte_range second) {
    return first.start < second.start ? second.start - first.end : first.start - second.end;
}

static void add_change(struct changes *changes, off_t start, off_t end) {
    changes->exist = 1;
    if (end <= start) return;
    /* Linux writes whole pages, including the bytes that an earlier sync failed to write. */
    start -= start % PAGE_BYTES;
    end += (PAGE_BYTES - end % PAGE_BYTES) % PAGE_BYTES;
    struct byte_range added = {start, end}, *ranges = changes->ranges, *nearest = NULL;
    for (int i = 0; i < changes->range_count; i++)
        if (nearest == NULL || measure_gap(ranges[i], added) < measure_gap(*nearest, added))
            nearest = &ranges[i];
    int has_room = changes->range_count < MAX_RANGES;
    if (nearest == NULL || (measure_gap(*nearest, added) > 0 && has_room)) {
        ranges[changes->range_count++] = added;
    } else {
        if (start < nearest->start) nearest->start = start;
        if (end > nearest->end) nearest->end = end;
    }
}

static int mark_dirty(int fd, off_t start, off_t end) {
    struct dirty_file *file = get_dirty_file(fd);
    if (file == NULL) return -ENOMEM;
    add_change(&file->unsynced, start, end);
    for (struct begun_sync *sync = file->begun_syncs; sync; sync = sync->older)
        add_change(&sync->later, start, end);
    return 0;
}

/* Truncate a file. The new size is not durable before an fsync. The removed bytes are marked dirty:
 * if the file grows again, they must read as zeros and not as the old synced data. */
static int truncate_file(int fd, off_t size) {
    struct stat st;
    if (fstat(fd, &st) == -1 || ftruncate(fd, size) == -1) return -errno;
    return mark_dirty(fd, size, st.st_size);
}

/* Return whether a signal is pending for this thread alone. It still waits for its FUSE reply. */
static int has_pending_signal(pid_t thread, int signal_number) {
    char path[32], line[128];
    unsigned long long pending = 0;
    snprintf(path, sizeof path, "/proc/%d/status", thread);
    FILE *status = fopen(path, "r");
    if (status == NULL) return 0;
    while (fgets(line, sizeof line, status) && sscanf(line, "SigPnd: %llx", &pending) != 1)
        continue;
    fclose(status);
    return pending >> (signal_number - 1) & 1;
}

static int64_t monotonic_ns(void) {
    struct timespec ts;
    clock_gettime(CLOCK_MONOTONIC, &ts);
    return ts.tv_sec * 1000000000LL + ts.tv_nsec;
}

/* Wait for the sync delay of a slow disk. Return -EINTR if the caller is killed meanwhile, or 0.
 * A killed program waits for its last reply, so its sync would otherwise always complete.
 * A thread with a SIGSTOP of its own is about to be killed (see `freeze_trees`), so it waits too. */
static int delay_sync(void) {
    const int64_t poll_ns = 10000000, end = monotonic_ns() + control[DELAY_SLOT];
    pid_t caller = fuse_get_context()->pid;
    if (control[DELAY_SLOT] <= 0) return 0;
    __atomic_fetch_add(&control[DELAYED_SYNCS_SLOT], 1, __ATOMIC_RELAXED);
    for (int64_t remaining = control[DELAY_SLOT];
         remaining > 0 || has_pending_signal(caller, SIGSTOP); remaining = end - monotonic_ns()) {
        struct timespec duration = {0, remaining > 0 && remaining < poll_ns ? remaining : poll_ns};
        nanosleep(&duration, NULL);
        if (has_pending_signal(caller, SIGKILL)) return -EINTR;
    }
    return 0;
}

/* Return where the next data or hole of a file starts, or `limit` if that is earlier. */
static off_t seek_before(int fd, off_t offset, int whence, off_t limit) {
    off_t found = lseek(fd, offset, whence);
    if (found == -1) return whence == SEEK_DATA && errno != ENXIO ? offset : limit;
    return found < limit ? found : limit;
}

/* Copy the part of a range that is within the source file. A merged range can span gigabytes of a
 * sparse file, so the holes that both files have are skipped. */
static int copy_range(int source_fd, int target_fd, struct byte_range range) {
    static char buffer[1 << 16];
    for (off_t offset = range.start, data_end = offset; offset < range.end;) {
        if (offset >= data_end && range.end - offset <= (off_t)sizeof buffer) {
            data_end = range.end;
        } else if (offset >= data_end) {
            off_t source_data = seek_before(source_fd, offset, SEEK_DATA, range.end);
            offset = seek_before(target_fd, offset, SEEK_DATA, source_data);
            int data_fd = offset == source_data ? source_fd : target_fd;
            data_end = seek_before(data_fd, offset, SEEK_HOLE, range.end);
            if (data_end <= offset) data_end = range.end;
        }
        off_t remaining = data_end - offset;
        size_t length = remaining < (off_t)sizeof buffer ? (size_t)remaining : sizeof buffer;
        ssize_t bytes_read = pread(source_fd, buffer, length, offset);
        if (bytes_read <= 0) break;
        if (pwrite(target_fd, buffer, bytes_read, offset) != bytes_read)
            return errno ? -errno : -EIO;
        offset += bytes_read;
    }
    return 0;
}

static const char *get_file_name(const char *path) { return strrchr(path, '/') + 1; }

/* Return whether a write or a sync of a file is to fail with an I/O error. If so, count it. */
static int should_fail(int call, const char *path) {
    if (path == NULL || control[FAILING_CALL_SLOT] != call || control[ERRORS_LEFT_SLOT] <= 0)
        return 0;
    const char *glob = (const char *)&control[GLOB_SLOT];
    if (fnmatch(glob, path + 1, FNM_NOESCAPE) && fnmatch(glob, get_file_name(path), FNM_NOESCAPE))
        return 0;
    control[ERRORS_LEFT_SLOT]--;
    control[ERROR_COUNT_SLOT]++;
    return 1;
}

static int report_io_error(void) {
    control[LAST_ERROR_TIME_SLOT] = monotonic_ns();
    return -EIO;
}

/* Copy a file's size and changed ranges into another file. */
static int copy_changes(int source_fd, int target_fd, const struct changes *changes) {
    struct stat st;
    if (fstat(source_fd, &st) == -1 || ftruncate(target_fd, st.st_size) == -1) return -errno;
    int error = 0;
    for (int i = 0; !error && i < changes->range_count; i++)
        error = copy_range(source_fd, target_fd, changes->ranges[i]);
    return error;
}

/* Open a file for writing, even if the program has made it read-only since it opened it. */
static int open_as_owner(const char *path) {
    struct stat st;
    int fd = open(path, O_WRONLY | O_CREAT, 0644);
    if (fd != -1 || errno != EACCES || stat(path, &st) == -1) return fd;
    chmod(path, st.st_mode | S_IWUSR);
    fd = open(path, O_WRONLY);
    chmod(path, st.st_mode);
    return fd;
}

/* Copy changes to the synced directory. No real fsync is needed, because the machine itself does
 * not lose power.
 *
 * `older` lists the unfinished syncs that began before this one. Their copies of the file are
 * dropped, because they would later overwrite the newer data that is stored here. */
static int write_back(const char *path, int source_fd, const struct changes *changes,
                      struct begun_sync *older) {
    DECLARE_PATH(synced_dir, path, synced_path);
    int synced_fd = open_as_owner(synced_path);
    if (synced_fd == -1) return -errno;
    int error = copy_changes(source_fd, synced_fd, changes);
    close(synced_fd);
    for (; older && !error; older = older->older) drop_copy(older);
    return error;
}

/* Write changes back, unless a fault makes that fail. Linux then marks the pages as clean, so reads
 * return their data, but no later sync writes it (Rebello et al., ATC 2020). Either way, only the
 * `later` changes remain unsynced. */
static int sync_changes(const char *path, struct dirty_file *file, const struct begun_sync *sync,
                        int may_fail) {
    if (!sync->covered.exist) return 0;
    if (may_fail && sync->covered.range_count && should_fail(FAILING_SYNC, path)) {
        file->unsynced = sync->later;
        file->last_error = ++failed_syncs;
        control[STALE_CACHE_SLOT] = 1;
        return report_io_error();
    }
    int error = write_back(path, sync->copy_fd, &sync->covered, sync->older);
    if (!error) file->unsynced = sync->later;
    return error;
}

/* Sync what a file holds now. */
static int sync_file(const char *path, int fd, struct dirty_file *file, int may_fail) {
    struct begun_sync sync = {.copy_fd = fd, .covered = file->unsynced, .older = file->begun_syncs};
    return sync_changes(path, file, &sync, may_fail);
}

/* Remember what a file holds now, because that is all that the thread's sync covers. */
static int begin_sync(int fd, struct dirty_file *file, pid_t thread) {
    free_begun_sync(take_begun_sync(file, thread));
    struct begun_sync *sync = malloc(sizeof *sync);
    if (sync == NULL) return -ENOMEM;
    *sync = (struct begun_sync){.thread = thread, .covered = file->unsynced};
    if (sync->covered.exist) {
        sync->copy_fd = memfd_create("sync", 0);
        int error = sync->copy_fd == -1 ? -errno : copy_changes(fd, sync->copy_fd, &sync->covered);
        if (error) {
            free_begun_sync(sync);
            return error;
        }
    }
    sync->older = file->begun_syncs;
    file->begun_syncs = sync;
    return 0;
}

static int complete_begun_sync(const char *path, struct dirty_file *file, pid_t thread) {
    struct begun_sync *sync = take_begun_sync(file, thread);
    int error = sync ? sync_changes(path, file, sync, 1) : 0;
    free_begun_sync(sync);
    return error;
}

/* Return whether the tracker has already delayed the caller's sync of a file. */
static int has_ended_sync(int fd) {
    struct dirty_file *file = get_dirty_file(fd);
    struct begun_sync *sync = file ? find_begun_sync(file, fuse_get_context()->pid) : NULL;
    return sync && sync->has_ended;
}

static int sync_open_file(const char *path, int fd) {
    if (path == NULL) return 0; /* Both the file and its directory have been deleted. */
    struct dirty_file *file = get_dirty_file(fd);
    if (file == NULL) return -ENOMEM;
    int error = has_ended_sync(fd) ? complete_begun_sync(path, file, fuse_get_context()->pid)
                                   : sync_file(path, fd, file, 1);
    if (file->last_error > failed_syncs_seen_by_fd[fd]) {
        failed_syncs_seen_by_fd[fd] = failed_syncs;
        return report_io_error();
    }
    return error;
}

/* Return the inode number of the first `length` bytes of a path in the synced directory, or 0. */
static unsigned long long get_synced_inode(const char *path, int length) {
    char synced_path[PATH_MAX];
    struct stat st;
    snprintf(synced_path, PATH_MAX, "%s%.*s", synced_dir, length, path);
    return lstat(synced_path, &st) == -1 ? 0 : st.st_ino;
}

static unsigned long long get_parent_inode(const char *path) {
    return path ? get_synced_inode(path, get_file_name(path) - path) : 0;
}

/* Append a `DirectoryRecord` to the log. Paths that do not apply are NULL. */
static int log_record(const char *kind, const struct stat *st, const char *old_path,
                      const char *new_path, unsigned long long replaced) {
    static char record[2 * PATH_MAX + 256];
    if (log_dir == NULL) return 0;
    int length = snprintf(record, sizeof record, "%s%c%llu%c%d%c%llu%c%s%c%llu%c%s%c%llu%c",
                          kind, 0, (unsigned long long)st->st_ino, 0, S_ISDIR(st->st_mode), 0,
                          get_parent_inode(old_path), 0, old_path ? old_path + 1 : "", 0,
                          get_parent_inode(new_path), 0, new_path ? new_path + 1 : "", 0,
                          replaced, 0);
    return write(log_fd, record, length) == length ? 0 : -ENOSPC;
}

/* Log what has happened to whatever is at `path` in the synced directory. */
static int log_path(const char *kind, const char *path, const char *new_path) {
    DECLARE_PATH(synced_dir, path, synced_path);
    struct stat st;
    if (log_dir == NULL || lstat(synced_path, &st) == -1) return 0;
    return log_record(kind, &st, NULL, new_path, 0);
}

/* Keep what is about to lose its name in the synced directory, so that it can be restored. */
static int preserve(const char *synced_path, const struct stat *st) {
    char kept_path[PATH_MAX];
    if (log_dir == NULL) return 0;
    snprintf(kept_path, PATH_MAX, "%s/%llu", log_dir, (unsigned long long)st->st_ino);
    if (!S_ISDIR(st->st_mode))
        return link(synced_path, kept_path) == -1 && errno != EEXIST ? -errno : 0;
    chmod(synced_path, st->st_mode | S_IWUSR); /* Moving a directory writes its entry "..". */
    return rename(synced_path, kept_path) == -1 ? -errno : 0;
}

/* Instead of deleting or replacing an open file, libfuse renames it until it is closed. The kernel
 * reports a close asynchronously, so this also happens to a file that has just been closed. Such a
 * file is not listed, and does not prevent the removal of its directory. */
static int is_hidden_name(const char *name) {
    return strncmp(name, ".fuse_hidden", strlen(".fuse_hidden")) == 0;
}

static int is_hidden(const char *path) { return is_hidden_name(get_file_name(path)); }

static int log_creation(const char *path) {
    return is_hidden(path) ? 0 : log_path("create", path, path);
}

/* Give a new entry to its creator, who may have dropped the privileges that this process has. */
static int give_to_caller(const char *work_path, const char *synced_path) {
    const struct fuse_context *caller = fuse_get_context();
    if (caller->uid == geteuid()) return 0;
    APPLY_TO_BOTH(lchown(work_path, caller->uid, caller->gid),
                  lchown(synced_path, caller->uid, caller->gid));
    return 0;
}

/* Delete a file or an empty directory from the synced directory, if it is there. */
static int delete_synced(const char *path) {
    DECLARE_PATH(synced_dir, path, synced_path);
    struct stat st;
    if (lstat(synced_path, &st) == -1) return 0;
    if (!is_hidden(path)) {
        int error = preserve(synced_path, &st);
        if (!error) error = log_record("delete", &st, path, NULL, 0);
        if (error) return error;
    }
    return remove(synced_path) == -1 && errno != ENOENT ? -errno : 0;
}

static int delete_file(const char *path) {
    DECLARE_PATH(work_dir, path, work_path);
    drop_dirty_file(work_path);
    return unlink(work_path) == -1 ? -errno : delete_synced(path);
}

/* If `path` is a directory with only hidden files, delete them, so that it can be removed. Those
 * that are still open can be read, written and synced, but libfuse passes NULL as their path. */
static void delete_hidden_files(const char *path) {
    char entry_path[PATH_MAX];
    snprintf(entry_path, PATH_MAX, "%s%s", work_dir, path);
    struct stat st;
    if (lstat(entry_path, &st) == -1 || !S_ISDIR(st.st_mode)) return;
    DIR *dir = opendir(entry_path);
    if (dir == NULL) return;
    int has_other_entries = 0;
    for (struct dirent *entry; !has_other_entries && (entry = readdir(dir));)
        has_other_entries = !is_hidden_name(entry->d_name) && strcmp(entry->d_name, ".") != 0 &&
                            strcmp(entry->d_name, "..") != 0;
    rewinddir(dir);
    for (struct dirent *entry; !has_other_entries && (entry = readdir(dir));) {
        snprintf(entry_path, PATH_MAX, "%s/%s", path, entry->d_name);
        if (is_hidden(entry_path)) delete_file(entry_path);
    }
    closedir(dir);
}

static int rename_synced(const char *from, const char *to) {
    DECLARE_PATH(synced_dir, from, synced_from);
    DECLARE_PATH(synced_dir, to, synced_to);
    struct stat st, replaced = {0};
    if (lstat(synced_from, &st) == -1) return delete_synced(to); /* A socket or a FIFO. */
    int is_replacing = lstat(synced_to, &replaced) == 0;
    if (is_replacing && replaced.st_ino == st.st_ino) return 0;
    int error = 0;
    if (is_hidden(to)) {
        error = preserve(synced_from, &st);
        if (!error) error = log_record("delete-open", &st, from, NULL, 0);
    } else {
        if (is_replacing) error = preserve(synced_to, &replaced);
        if (!error) error = log_record("rename", &st, from, to, replaced.st_ino);
    }
    if (error) return error;
    return rename(synced_from, synced_to) == -1 ? -errno : 0;
}

static int exchange_synced(const char *first, const char *second) {
    DECLARE_PATH(synced_dir, first, synced_first);
    DECLARE_PATH(synced_dir, second, synced_second);
    struct stat st, other;
    /* A socket or a FIFO is only in the other directory. */
    int has_first = lstat(synced_first, &st) == 0, has_second = lstat(synced_second, &other) == 0;
    if (!has_first) return rename_synced(second, first);
    if (!has_second) return rename_synced(first, second);
    if (S_ISDIR(other.st_mode)) st.st_mode = other.st_mode; /* The record says whether either is. */
    int error = log_record("exchange", &st, first, second, other.st_ino);
    if (error) return error;
    error = renameat2(AT_FDCWD, synced_first, AT_FDCWD, synced_second, RENAME_EXCHANGE);
    return error ? -errno : 0;
}

static int fs_getattr(const char *path, struct stat *st, struct fuse_file_info *info) {
    if (info) return fstat(info->fh, st) == -1 ? -errno : 0;
    DECLARE_PATH(work_dir, path, work_path);
    return lstat(work_path, st) == -1 ? -errno : 0;
}

static int fs_readdir(const char *path, void *buf, fuse_fill_dir_t fill, off_t offset,
                      struct fuse_file_info *info, enum fuse_readdir_flags flags) {
    DECLARE_PATH(work_dir, path, work_path);
    DIR *dir = opendir(work_path);
    if (dir == NULL) return -errno;
    for (struct dirent *entry; (entry = readdir(dir));) {
        struct stat st = {.st_mode = DTTOIF(entry->d_type)};
        if (!is_hidden_name(entry->d_name)) fill(buf, entry->d_name, &st, 0, 0);
    }
    closedir(dir);
    return 0;
}

static int open_file(const char *path, struct fuse_file_info *info, mode_t mode, int create) {
    LOCK_UNTIL_RETURN;
    if (create && !check_space()) return -ENOSPC;
    DECLARE_PATH(work_dir, path, work_path);
    DECLARE_PATH(synced_dir, path, synced_path);
    /* The kernel already handles O_APPEND. Even a write-only file must be readable for syncs. */
    int flags = (info->flags & ~(O_APPEND | O_ACCMODE | O_DIRECT | O_TRUNC | O_TMPFILE)) | O_RDWR;
    int fd = open(work_path, flags | (create ? O_CREAT : 0), mode);
    if (fd == -1 && (errno == EACCES || errno == EROFS) && !create)
        fd = open(work_path, info->flags & ~(O_APPEND | O_DIRECT));
    if (fd == -1) return -errno;
    if (fd >= MAX_FDS) {
        close(fd);
        return -EMFILE;
    }
    info->fh = fd;
    failed_syncs_seen_by_fd[fd] = failed_syncs;
    is_unnamed_fd[fd] = create && strstr(path, UNNAMED_PREFIX);
    if (info->flags & O_TRUNC) {
        int error = truncate_file(fd, 0);
        if (error) return error;
    }
    if (!create) return 0;
    int synced_fd = open(synced_path, O_WRONLY | O_CREAT | O_EXCL, mode);
    if (synced_fd == -1) return errno == EEXIST ? 0 : -errno;
    close(synced_fd);
    int error = give_to_caller(work_path, synced_path);
    return error ? error : log_creation(path);
}

static int fs_open(const char *path, struct fuse_file_info *info) {
    return open_file(path, info, 0, 0);
}

static int fs_create(const char *path, mode_t mode, struct fuse_file_info *info) {
    return open_file(path, info, mode, 1);
}

static int fs_read(const char *path, char *buf, size_t size, off_t offset,
                   struct fuse_file_info *info) {
    ssize_t bytes_read = pread(info->fh, buf, size, offset);
    return bytes_read == -1 ? -errno : (int)bytes_read;
}

static int fs_write(const char *path, const char *buf, size_t size, off_t offset,
                    struct fuse_file_info *info) {
    int is_sync = info->flags & (O_SYNC | O_DSYNC), delay_error = is_sync ? delay_sync() : 0;
    if (delay_error) return delay_error;
    LOCK_UNTIL_RETURN;
    if (!check_space()) return -ENOSPC;
    if (should_fail(FAILING_WRITE, path)) return report_io_error();
    ssize_t written = pwrite(info->fh, buf, size, offset);
    if (written == -1) return -errno;
    int error = mark_dirty(info->fh, offset, offset + written);
    if (!error && is_sync) error = sync_open_file(path, info->fh);
    return error ? error : (int)written;
}

static int fs_truncate(const char *path, off_t size, struct fuse_file_info *info) {
    LOCK_UNTIL_RETURN;
    if (info) return truncate_file(info->fh, size);
    DECLARE_PATH(work_dir, path, work_path);
    int fd = open(work_path, O_WRONLY);
    if (fd == -1) return -errno;
    int error = truncate_file(fd, size);
    close(fd);
    return error;
}

static int fs_fallocate(const char *path, int mode, off_t offset, off_t size,
                        struct fuse_file_info *info) {
    LOCK_UNTIL_RETURN;
    if (!check_space()) return -ENOSPC;
    if (fallocate(info->fh, mode, offset, size) == -1) return -errno;
    int changes_data = mode & ~FALLOC_FL_KEEP_SIZE;
    return mark_dirty(info->fh, offset, changes_data ? offset + size : offset);
}

static int fs_fsync(const char *path, int datasync, struct fuse_file_info *info) {
    pthread_mutex_lock(&fs_mutex);
    int was_delayed = has_ended_sync(info->fh);
    pthread_mutex_unlock(&fs_mutex);
    int delay_error = was_delayed ? 0 : delay_sync();
    if (delay_error) return delay_error;
    LOCK_UNTIL_RETURN;
    return sync_open_file(path, info->fh);
}

static int fs_fsyncdir(const char *path, int datasync, struct fuse_file_info *info) {
    LOCK_UNTIL_RETURN;
    return log_path("sync", path, NULL);
}

/* The arguments and the result of `sync_tree_entry`, which nftw cannot pass. */
static int tree_command, tree_error;
static pid_t tree_thread;

static int sync_tree_entry(const char *work_path, const struct stat *st, int type, struct FTW *at) {
    struct dirty_file *file = type == FTW_F ? find_dirty_file(st) : NULL;
    if (file == NULL) return 0;
    const char *path = work_path + strlen(work_dir);
    int error = 0;
    if (tree_command == END_SYNC && tree_thread != WEAKLINK_THREAD) {
        error = complete_begun_sync(path, file, tree_thread);
    } else if (file->unsynced.exist) {
        int fd = open(work_path, O_RDONLY);
        if (fd == -1) return 0;
        error = tree_command == BEGIN_SYNC ? begin_sync(fd, file, tree_thread)
                                           : sync_file(path, fd, file, 0);
        close(fd);
    }
    if (error) tree_error = error;
    return 0;
}

static int sync_tree(int command, pid_t thread) {
    tree_command = command;
    tree_thread = thread;
    tree_error = 0;
    if (nftw(work_dir, sync_tree_entry, 16, FTW_PHYS) == -1) return -errno;
    int log_error = command == END_SYNC ? log_path("sync-all", "/", NULL) : 0;
    return tree_error ? tree_error : log_error;
}

static int fs_ioctl(const char *path, int command, void *arg, struct fuse_file_info *info,
                    unsigned int flags, void *data) {
    if (command != BEGIN_SYNC && command != END_SYNC) return -ENOTTY;
    pid_t thread = *(pid_t *)data;
    LOCK_UNTIL_RETURN;
    if (flags & FUSE_IOCTL_DIR) return sync_tree(command, thread);
    struct dirty_file *file = get_dirty_file(info->fh);
    if (file == NULL) return -ENOMEM;
    if (command == BEGIN_SYNC) return begin_sync(info->fh, file, thread);
    struct begun_sync *sync = find_begun_sync(file, thread);
    if (sync) sync->has_ended = 1;
    return 0;
}

static int fs_setxattr(const char *path, const char *name, const char *value, size_t size,
                       int flags) {
    return refuse("setxattr", ENOTSUP);
}

static int fs_release(const char *path, struct fuse_file_info *info) {
    if (is_unnamed_fd[info->fh] && path) {
        LOCK_UNTIL_RETURN;
        delete_file(path);
    }
    close(info->fh);
    return 0;
}

static int fs_unlink(const char *path) {
    LOCK_UNTIL_RETURN;
    return delete_file(path);
}

static int fs_mkdir(const char *path, mode_t mode) {
    LOCK_UNTIL_RETURN;
    DECLARE_PATH(work_dir, path, work_path);
    DECLARE_PATH(synced_dir, path, synced_path);
    APPLY_TO_BOTH(mkdir(work_path, mode), mkdir(synced_path, mode));
    int error = give_to_caller(work_path, synced_path);
    return error ? error : log_creation(path);
}

/* Sockets and FIFOs hold no data. A power failure removes them, and programs recreate them. */
static int fs_mknod(const char *path, mode_t mode, dev_t device) {
    LOCK_UNTIL_RETURN;
    if (!S_ISSOCK(mode) && !S_ISFIFO(mode)) return refuse("mknod of a device", EPERM);
    DECLARE_PATH(work_dir, path, work_path);
    DECLARE_PATH(synced_dir, path, synced_path);
    return mknod(work_path, mode, device) == -1 ? -errno : give_to_caller(work_path, synced_path);
}

static int fs_rmdir(const char *path) {
    LOCK_UNTIL_RETURN;
    DECLARE_PATH(work_dir, path, work_path);
    delete_hidden_files(path);
    return rmdir(work_path) == -1 ? -errno : delete_synced(path);
}

static int fs_rename(const char *from, const char *to, unsigned int flags) {
    LOCK_UNTIL_RETURN;
    if (flags & RENAME_WHITEOUT) return refuse("renameat2 with RENAME_WHITEOUT", EINVAL);
    DECLARE_PATH(work_dir, from, work_from);
    DECLARE_PATH(work_dir, to, work_to);
    if (!flags) {
        drop_dirty_file(work_to);
        delete_hidden_files(to);
    }
    if (renameat2(AT_FDCWD, work_from, AT_FDCWD, work_to, flags) == -1) return -errno;
    return flags & RENAME_EXCHANGE ? exchange_synced(from, to) : rename_synced(from, to);
}

static int fs_link(const char *from, const char *to) {
    LOCK_UNTIL_RETURN;
    DECLARE_PATH(work_dir, from, work_from);
    DECLARE_PATH(work_dir, to, work_to);
    DECLARE_PATH(synced_dir, from, synced_from);
    DECLARE_PATH(synced_dir, to, synced_to);
    APPLY_TO_BOTH(link(work_from, work_to), link(synced_from, synced_to));
    return log_creation(to);
}

static int fs_symlink(const char *target, const char *path) {
    LOCK_UNTIL_RETURN;
    DECLARE_PATH(work_dir, path, work_path);
    DECLARE_PATH(synced_dir, path, synced_path);
    APPLY_TO_BOTH(symlink(target, work_path), symlink(target, synced_path));
    return log_creation(path);
}

static int fs_readlink(const char *path, char *buf, size_t size) {
    DECLARE_PATH(work_dir, path, work_path);
    ssize_t bytes_read = readlink(work_path, buf, size - 1);
    if (bytes_read == -1) return -errno;
    buf[bytes_read] = 0;
    return 0;
}

static int fs_chmod(const char *path, mode_t mode, struct fuse_file_info *info) {
    DECLARE_PATH(work_dir, path, work_path);
    DECLARE_PATH(synced_dir, path, synced_path);
    APPLY_TO_BOTH(chmod(work_path, mode), chmod(synced_path, mode));
    return 0;
}

static int fs_chown(const char *path, uid_t user, gid_t group, struct fuse_file_info *info) {
    DECLARE_PATH(work_dir, path, work_path);
    DECLARE_PATH(synced_dir, path, synced_path);
    APPLY_TO_BOTH(lchown(work_path, user, group), lchown(synced_path, user, group));
    return 0;
}

static int fs_utimens(const char *path, const struct timespec times[2],
                      struct fuse_file_info *info) {
    DECLARE_PATH(work_dir, path, work_path);
    return utimensat(AT_FDCWD, work_path, times, AT_SYMLINK_NOFOLLOW) == -1 ? -errno : 0;
}

static int fs_statfs(const char *path, struct statvfs *buf) {
    return statvfs(work_dir, buf) == -1 ? -errno : 0;
}

static const struct fuse_operations operations = {
    .getattr = fs_getattr, .readdir = fs_readdir, .open = fs_open, .create = fs_create,
    .read = fs_read, .write = fs_write, .truncate = fs_truncate, .fallocate = fs_fallocate,
    .fsync = fs_fsync, .fsyncdir = fs_fsyncdir, .release = fs_release, .unlink = fs_unlink,
    .mknod = fs_mknod, .mkdir = fs_mkdir, .rmdir = fs_rmdir, .rename = fs_rename, .link = fs_link,
    .symlink = fs_symlink, .readlink = fs_readlink, .chmod = fs_chmod, .chown = fs_chown,
    .utimens = fs_utimens, .statfs = fs_statfs, .setxattr = fs_setxattr, .ioctl = fs_ioctl,
};

#if FUSE_VERSION >= FUSE_MAKE_VERSION(3, 14)
/* Read a request from the kernel. libfuse cannot serve O_TMPFILE, but that request differs from a
 * creation only in its number and its name, so it becomes the creation of a hidden file. */
static ssize_t read_request(int fd, void *buffer, size_t size, void *userdata) {
    enum { TMPFILE_OPCODE = 51 }; /* The headers have it only from Linux 6.1. */
    ssize_t length = read(fd, buffer, size);
    struct fuse_in_header *header = buffer;
    if (length < (ssize_t)sizeof *header || header->opcode != TMPFILE_OPCODE) return length;
    char *name = (char *)(header + 1) + sizeof(struct fuse_create_in);
    name += sprintf(name, UNNAMED_PREFIX "%d-%llu", getpid(), (unsigned long long)header->unique);
    header->opcode = FUSE_CREATE;
    return header->len = name + 1 - (char *)buffer;
}

static ssize_t write_reply(int fd, struct iovec *parts, int count, void *userdata) {
    return writev(fd, parts, count);
}

static int support_unnamed_files(struct fuse_session *session) {
    const struct fuse_custom_io io = {.read = read_request, .writev = write_reply};
    return fuse_session_custom_io(session, &io, fuse_session_fd(session));
}
#else
static int support_unnamed_files(struct fuse_session *session) { return 0; }
#endif

/* Serve the file system until it is unmounted, or a signal arrives. Return the exit code. */
static int serve(char *program, const char *mount_point) {
    /* Without `allow_other`, a node that drops root's privileges could not reach its files. */
    char *options = geteuid() == 0 ? "default_permissions,auto_unmount,allow_other"
                                   : "default_permissions,auto_unmount";
    struct fuse_args arguments = FUSE_ARGS_INIT(3, ((char *[]){program, "-o", options, NULL}));
    struct fuse *fuse = fuse_new(&arguments, &operations, sizeof operations, NULL);
    if (fuse == NULL || fuse_mount(fuse, mount_point) != 0) return 1;
    struct fuse_session *session = fuse_get_session(fuse);
    int error = support_unnamed_files(session) || fuse_set_signal_handlers(session) ||
                fuse_loop_mt(fuse, 0) < 0;
    fuse_unmount(fuse);
    fuse_destroy(fuse);
    return error;
}

int main(int argc, char **argv) {
    if (argc != 5 && argc != 6) {
        fprintf(stderr, "usage: fuse_fs WORK_DIR SYNCED_DIR MOUNTPOINT CONTROL_FILE [LOG_DIR]\n");
        return 2;
    }
    work_dir = realpath(argv[1], NULL);
    synced_dir = realpath(argv[2], NULL);
    int fd = open(argv[4], O_RDWR | O_CREAT, 0644);
    size_t size = SLOT_COUNT * sizeof *control;
    if (work_dir == NULL || synced_dir == NULL || fd == -1 || ftruncate(fd, size) == -1 ||
        (control = mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0)) == MAP_FAILED) {
        perror("fuse_fs");
        return 2;
    }
    close(fd);
    control[STALE_CACHE_SLOT] = 0;
    if (argc == 6) {
        log_dir = realpath(argv[5], NULL);
        log_fd = openat(open(argv[5], O_PATH), "log", O_WRONLY | O_CREAT | O_APPEND, 0644);
        if (log_dir == NULL || log_fd == -1) {
            perror("fuse_fs");
            return 2;
        }
    }
    umask(0);
    const char *mount_point = realpath(argv[3], NULL);
    if (mount_point == NULL || chdir("/") == -1) {
        perror("fuse_fs");
        return 2;
    }
    return serve(argv[0], mount_point);
}
