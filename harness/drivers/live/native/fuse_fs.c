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
 * CONTROL_FILE is the node's disk control file (see disks/wal.py and disks/io_errors.py). It sets
 * the delay of each sync, whether the disk is full, and which calls fail with EIO. It receives the
 * counts of the affected calls.
 * Modifications are serialized by one lock, which is not held during the delay of a slow sync.
 */
#define FUSE_USE_VERSION 31
#define _GNU_SOURCE
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <ftw.h>
#include <fuse.h>
#include <limits.h>
#include <pthread.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/types.h>
#include <time.h>
#include <unistd.h>

static const char *work_dir, *synced_dir, *log_dir;
static int log_fd = -1;

enum {
    DELAY_SLOT, FULL_SLOT, INODE_SLOT, SYNCED_SIZE_SLOT,
    DELAYED_SYNCS_SLOT, REJECTED_WRITES_SLOT,
    FAILING_CALL_SLOT, ERRORS_LEFT_SLOT, ERROR_COUNT_SLOT, LAST_ERROR_TIME_SLOT, STALE_CACHE_SLOT,
    GLOB_SLOT, SLOT_COUNT = GLOB_SLOT + PATH_MAX / sizeof(int64_t)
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
struct dirty_file {
    dev_t dev;
    ino_t ino;
    struct dirty_file *next;
    int is_changed;      /* Whether its size or contents have changed since its last sync. */
    uint32_t last_error; /* The value of `failed_syncs` after its last failed sync. */
    int range_count;
    struct byte_range ranges[MAX_RANGES];
};
static struct dirty_file *dirty_files;

/* As on Linux since 4.13, a failed sync is reported once to each descriptor that was open then. */
enum { MAX_FDS = 1 << 20, PAGE_BYTES = 4096 };
static uint32_t failed_syncs, failed_syncs_seen_by_fd[MAX_FDS];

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

/* Drop the entry of a file that is about to be deleted, since its inode number may be reused. */
static void drop_dirty_file(const char *path) {
    struct stat st;
    if (lstat(path, &st) == -1 || st.st_nlink > 1) return;
    for (struct dirty_file **file = &dirty_files; *file; file = &(*file)->next)
        if ((*file)->dev == st.st_dev && (*file)->ino == st.st_ino) {
            struct dirty_file *removed = *file;
            *file = removed->next;
            free(removed);
            return;
        }
}

/* Return the number of bytes between two ranges, which is negative if they overlap. */
static off_t measure_gap(struct byte_range first, struct byte_range second) {
    return first.start < second.start ? second.start - first.end : first.start - second.end;
}

static int mark_dirty(int fd, off_t start, off_t end) {
    struct dirty_file *file = get_dirty_file(fd);
    if (file == NULL) return -ENOMEM;
    file->is_changed = 1;
    if (end <= start) return 0;
    /* Linux writes whole pages, including the bytes that an earlier sync failed to write. */
    start -= start % PAGE_BYTES;
    end += (PAGE_BYTES - end % PAGE_BYTES) % PAGE_BYTES;
    struct byte_range added = {start, end}, *nearest = NULL;
    for (int i = 0; i < file->range_count; i++)
        if (nearest == NULL || measure_gap(file->ranges[i], added) < measure_gap(*nearest, added))
            nearest = &file->ranges[i];
    if (nearest == NULL || (measure_gap(*nearest, added) > 0 && file->range_count < MAX_RANGES)) {
        file->ranges[file->range_count++] = added;
    } else {
        if (start < nearest->start) nearest->start = start;
        if (end > nearest->end) nearest->end = end;
    }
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

/* Copy a file's size and dirty ranges to the synced directory. No real fsync is needed, because
 * the machine itself does not lose power. */
static int write_back(const char *path, int fd, struct dirty_file *file) {
    DECLARE_PATH(synced_dir, path, synced_path);
    struct stat st;
    if (fstat(fd, &st) == -1) return -EIO;
    int synced_fd = open(synced_path, O_WRONLY | O_CREAT, st.st_mode & 07777);
    if (synced_fd == -1) return -errno;
    int error = ftruncate(synced_fd, st.st_size) == -1 ? -errno : 0;
    for (int i = 0; !error && i < file->range_count; i++)
        error = copy_range(fd, synced_fd, file->ranges[i]);
    if (!error) file->range_count = file->is_changed = 0;
    close(synced_fd);
    return error;
}

/* Write a file back, unless a fault makes that fail. Linux then marks the pages as clean, so reads
 * return their data, but no later sync writes it (Rebello et al., ATC 2020). */
static int sync_file(const char *path, int fd, struct dirty_file *file) {
    if (!file->is_changed) return 0;
    if (!file->range_count || !should_fail(FAILING_SYNC, path)) return write_back(path, fd, file);
    file->range_count = file->is_changed = 0;
    file->last_error = ++failed_syncs;
    control[STALE_CACHE_SLOT] = 1;
    return report_io_error();
}

static int sync_open_file(const char *path, int fd) {
    if (path == NULL) return 0; /* Both the file and its directory have been deleted. */
    struct dirty_file *file = get_dirty_file(fd);
    if (file == NULL) return -ENOMEM;
    int error = sync_file(path, fd, file);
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

static int log_creation(const char *path) { return log_path("create", path, path); }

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
    for (struct dirent *entry; (entry = readdir(dir));)
        if (!is_hidden_name(entry->d_name)) fill(buf, entry->d_name, NULL, 0, 0);
    closedir(dir);
    return 0;
}

static int open_file(const char *path, struct fuse_file_info *info, mode_t mode, int create) {
    LOCK_UNTIL_RETURN;
    if (create && !check_space()) return -ENOSPC;
    DECLARE_PATH(work_dir, path, work_path);
    DECLARE_PATH(synced_dir, path, synced_path);
    /* The kernel already handles O_APPEND. Even a write-only file must be readable for syncs. */
    int flags = (info->flags & ~(O_APPEND | O_ACCMODE | O_DIRECT | O_TRUNC)) | O_RDWR;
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
    if (info->flags & O_TRUNC) {
        int error = truncate_file(fd, 0);
        if (error) return error;
    }
    if (!create) return 0;
    int synced_fd = open(synced_path, O_WRONLY | O_CREAT | O_EXCL, mode);
    if (synced_fd == -1) return errno == EEXIST ? 0 : -errno;
    close(synced_fd);
    return log_creation(path);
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
    int delay_error = delay_sync();
    if (delay_error) return delay_error;
    LOCK_UNTIL_RETURN;
    return sync_open_file(path, info->fh);
}

static int fs_fsyncdir(const char *path, int datasync, struct fuse_file_info *info) {
    LOCK_UNTIL_RETURN;
    return log_path("sync", path, NULL);
}

/* The argument and the result of `sync_tree_entry`, which nftw cannot pass. */
static int is_sync_by_node, sync_tree_error;

static int sync_tree_entry(const char *work_path, const struct stat *st, int type, struct FTW *at) {
    struct dirty_file *file = type == FTW_F ? find_dirty_file(st) : NULL;
    if (file == NULL || !file->is_changed) return 0;
    const char *path = work_path + strlen(work_dir);
    int fd = open(work_path, O_RDONLY);
    if (fd == -1) return 0;
    int error = is_sync_by_node ? sync_file(path, fd, file) : write_back(path, fd, file);
    if (error) sync_tree_error = error;
    close(fd);
    return 0;
}

/* Linux does not pass sync() and syncfs() to FUSE, so setting an attribute stands for them. Faults
 * apply only if its value says that the node made the call; see seccomp.py. */
static int fs_setxattr(const char *path, const char *name, const char *value, size_t size,
                       int flags) {
    if (strcmp(name, "user.weaklink.sync") != 0) return -ENOTSUP;
    int is_by_node = size > 0 && value[0] == '1', delay_error = is_by_node ? delay_sync() : 0;
    if (delay_error) return delay_error;
    LOCK_UNTIL_RETURN;
    is_sync_by_node = is_by_node;
    sync_tree_error = 0;
    if (nftw(work_dir, sync_tree_entry, 16, FTW_PHYS) == -1) return -errno;
    int log_error = log_path("sync-all", "/", NULL);
    return sync_tree_error ? sync_tree_error : log_error;
}

static int fs_release(const char *path, struct fuse_file_info *info) {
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
    return log_creation(path);
}

/* Sockets and FIFOs hold no data. A power failure removes them, and programs recreate them. */
static int fs_mknod(const char *path, mode_t mode, dev_t device) {
    LOCK_UNTIL_RETURN;
    if (!S_ISSOCK(mode) && !S_ISFIFO(mode)) return -ENOSYS;
    DECLARE_PATH(work_dir, path, work_path);
    return mknod(work_path, mode, device) == -1 ? -errno : 0;
}

static int fs_rmdir(const char *path) {
    LOCK_UNTIL_RETURN;
    DECLARE_PATH(work_dir, path, work_path);
    delete_hidden_files(path);
    return rmdir(work_path) == -1 ? -errno : delete_synced(path);
}

static int fs_rename(const char *from, const char *to, unsigned int flags) {
    LOCK_UNTIL_RETURN;
    if (flags & ~RENAME_NOREPLACE) return -EINVAL;
    DECLARE_PATH(work_dir, from, work_from);
    DECLARE_PATH(work_dir, to, work_to);
    if (!(flags & RENAME_NOREPLACE)) {
        drop_dirty_file(work_to);
        delete_hidden_files(to);
    }
    if (renameat2(AT_FDCWD, work_from, AT_FDCWD, work_to, flags) == -1) return -errno;
    return rename_synced(from, to);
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
    .utimens = fs_utimens, .statfs = fs_statfs, .setxattr = fs_setxattr,
};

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
    char *fuse_argv[] = {argv[0], "-f", "-o", "default_permissions,auto_unmount", argv[3], NULL};
    return fuse_main(5, fuse_argv, &operations, NULL);
}
