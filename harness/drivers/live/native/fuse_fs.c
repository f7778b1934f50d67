/* A FUSE file system that tracks which data has been synced.
 *
 * Usage: fuse_fs WORK_DIR SYNCED_DIR MOUNTPOINT CONTROL_FILE
 * It runs in the foreground until it is unmounted.
 *
 * Every operation is applied to WORK_DIR. Data that a program has fsynced is also copied to
 * SYNCED_DIR, which therefore always holds what would survive the loss of all unsynced data.
 * Directory operations (create, rename, unlink, mkdir) are durable immediately. A file's size and
 * contents become durable when it is fsynced. This only models a power failure; LazyFS (Ramos et
 * al., 2023) uses the same model.
 *
 * CONTROL_FILE is the node's disk control file (see disks/wal.py). It sets the delay of each sync
 * and whether the disk is full, and receives the counts of delayed syncs and rejected writes.
 * Modifications are serialized by one lock, which is not held during the delay of a slow sync.
 */
#define FUSE_USE_VERSION 31
#define _GNU_SOURCE
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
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

static const char *work_dir, *synced_dir;

enum {
    DELAY_SLOT, FULL_SLOT, INODE_SLOT, SYNCED_SIZE_SLOT,
    DELAYED_SYNCS_SLOT, REJECTED_WRITES_SLOT, SLOT_COUNT
};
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
    int range_count;
    struct byte_range ranges[MAX_RANGES];
};
static struct dirty_file *dirty_files;

#define DECLARE_PATH(dir, path, out) \
    char out[PATH_MAX]; \
    if (snprintf(out, PATH_MAX, "%s%s", dir, path) >= PATH_MAX) return -ENAMETOOLONG
#define RETURN_BOTH(call_on_work, call_on_synced) \
    do { \
        if ((call_on_work) == -1) return -errno; \
        if ((call_on_synced) == -1 && errno != ENOENT) return -errno; \
        return 0; \
    } while (0)

/* Return the entry of an open file, creating an empty one if needed, or NULL on error. */
static struct dirty_file *get_dirty_file(int fd) {
    struct stat st;
    if (fstat(fd, &st) == -1) return NULL;
    for (struct dirty_file *file = dirty_files; file; file = file->next)
        if (file->dev == st.st_dev && file->ino == st.st_ino) return file;
    struct dirty_file *file = calloc(1, sizeof *file);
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
    if (end <= start) return 0;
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
    return st.st_size > size ? mark_dirty(fd, size, st.st_size) : 0;
}

/* Return whether a thread has SIGKILL pending. Such a thread still waits for its FUSE reply. */
static int is_killed(pid_t thread) {
    char path[32], line[128];
    unsigned long long pending = 0;
    snprintf(path, sizeof path, "/proc/%d/status", thread);
    FILE *status = fopen(path, "r");
    if (status == NULL) return 0;
    while (fgets(line, sizeof line, status) && sscanf(line, "SigPnd: %llx", &pending) != 1)
        continue;
    fclose(status);
    return pending >> (SIGKILL - 1) & 1;
}

static int64_t monotonic_ns(void) {
    struct timespec ts;
    clock_gettime(CLOCK_MONOTONIC, &ts);
    return ts.tv_sec * 1000000000LL + ts.tv_nsec;
}

/* Wait for the sync delay of a slow disk. Return -EINTR if the caller is killed meanwhile, or 0.
 * A killed program waits for its last reply, so its sync would otherwise always complete. */
static int delay_sync(void) {
    const int64_t poll_ns = 10000000, end = monotonic_ns() + control[DELAY_SLOT];
    pid_t caller = fuse_get_context()->pid;
    if (control[DELAY_SLOT] <= 0) return 0;
    __atomic_fetch_add(&control[DELAYED_SYNCS_SLOT], 1, __ATOMIC_RELAXED);
    for (int64_t remaining; (remaining = end - monotonic_ns()) > 0;) {
        struct timespec duration = {0, remaining < poll_ns ? remaining : poll_ns};
        nanosleep(&duration, NULL);
        if (is_killed(caller)) return -EINTR;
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

/* Copy a file's size and dirty ranges to the synced directory. No real fsync is needed, because
 * the machine itself does not lose power. */
static int sync_file(const char *path, int fd) {
    DECLARE_PATH(synced_dir, path, synced_path);
    struct stat st;
    struct dirty_file *file = get_dirty_file(fd);
    if (file == NULL || fstat(fd, &st) == -1) return -EIO;
    int synced_fd = open(synced_path, O_WRONLY | O_CREAT, st.st_mode & 07777);
    if (synced_fd == -1) return -errno;
    int error = ftruncate(synced_fd, st.st_size) == -1 ? -errno : 0;
    for (int i = 0; !error && i < file->range_count; i++)
        error = copy_range(fd, synced_fd, file->ranges[i]);
    if (!error) file->range_count = 0;
    close(synced_fd);
    return error;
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
    for (struct dirent *entry; (entry = readdir(dir));) fill(buf, entry->d_name, NULL, 0, 0);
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
    info->fh = fd;
    if (info->flags & O_TRUNC) {
        int error = truncate_file(fd, 0);
        if (error) return error;
    }
    if (create) { /* The name is durable immediately, but the contents are not. */
        int synced_fd = open(synced_path, O_WRONLY | O_CREAT, mode);
        if (synced_fd == -1) return -errno;
        close(synced_fd);
    }
    return 0;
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
    ssize_t written = pwrite(info->fh, buf, size, offset);
    if (written == -1) return -errno;
    int error = mark_dirty(info->fh, offset, offset + written);
    if (!error && is_sync) error = sync_file(path, info->fh);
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
    return changes_data ? mark_dirty(info->fh, offset, offset + size) : 0;
}

static int fs_fsync(const char *path, int datasync, struct fuse_file_info *info) {
    int delay_error = delay_sync();
    if (delay_error) return delay_error;
    LOCK_UNTIL_RETURN;
    return sync_file(path, info->fh);
}

static int fs_fsyncdir(const char *path, int datasync, struct fuse_file_info *info) {
    return 0;
}

static int fs_release(const char *path, struct fuse_file_info *info) {
    close(info->fh);
    return 0;
}

static int fs_unlink(const char *path) {
    LOCK_UNTIL_RETURN;
    DECLARE_PATH(work_dir, path, work_path);
    DECLARE_PATH(synced_dir, path, synced_path);
    drop_dirty_file(work_path);
    RETURN_BOTH(unlink(work_path), unlink(synced_path));
}

static int fs_mkdir(const char *path, mode_t mode) {
    LOCK_UNTIL_RETURN;
    DECLARE_PATH(work_dir, path, work_path);
    DECLARE_PATH(synced_dir, path, synced_path);
    RETURN_BOTH(mkdir(work_path, mode), mkdir(synced_path, mode));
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
    DECLARE_PATH(synced_dir, path, synced_path);
    RETURN_BOTH(rmdir(work_path), rmdir(synced_path));
}

static int fs_rename(const char *from, const char *to, unsigned int flags) {
    LOCK_UNTIL_RETURN;
    if (flags & ~RENAME_NOREPLACE) return -EINVAL;
    DECLARE_PATH(work_dir, from, work_from);
    DECLARE_PATH(work_dir, to, work_to);
    DECLARE_PATH(synced_dir, from, synced_from);
    DECLARE_PATH(synced_dir, to, synced_to);
    if (!(flags & RENAME_NOREPLACE)) drop_dirty_file(work_to);
    if (renameat2(AT_FDCWD, work_from, AT_FDCWD, work_to, flags) == -1) return -errno;
    return rename(synced_from, synced_to) == -1 && errno != ENOENT ? -errno : 0;
}

static int fs_link(const char *from, const char *to) {
    LOCK_UNTIL_RETURN;
    DECLARE_PATH(work_dir, from, work_from);
    DECLARE_PATH(work_dir, to, work_to);
    DECLARE_PATH(synced_dir, from, synced_from);
    DECLARE_PATH(synced_dir, to, synced_to);
    RETURN_BOTH(link(work_from, work_to), link(synced_from, synced_to));
}

static int fs_symlink(const char *target, const char *path) {
    LOCK_UNTIL_RETURN;
    DECLARE_PATH(work_dir, path, work_path);
    DECLARE_PATH(synced_dir, path, synced_path);
    RETURN_BOTH(symlink(target, work_path), symlink(target, synced_path));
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
    RETURN_BOTH(chmod(work_path, mode), chmod(synced_path, mode));
}

static int fs_chown(const char *path, uid_t user, gid_t group, struct fuse_file_info *info) {
    DECLARE_PATH(work_dir, path, work_path);
    DECLARE_PATH(synced_dir, path, synced_path);
    RETURN_BOTH(lchown(work_path, user, group), lchown(synced_path, user, group));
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
    .utimens = fs_utimens, .statfs = fs_statfs,
};

int main(int argc, char **argv) {
    if (argc != 5) {
        fprintf(stderr, "usage: fuse_fs WORK_DIR SYNCED_DIR MOUNTPOINT CONTROL_FILE\n");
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
    umask(0);
    char *fuse_argv[] = {argv[0], "-f", "-o", "default_permissions,auto_unmount", argv[3], NULL};
    return fuse_main(5, fuse_argv, &operations, NULL);
}
