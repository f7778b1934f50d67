/* A file system that knows what was synced: everything goes to the folder WORK, and what a program
 * has fsynced also to the folder SAFE, which so always holds what would be left if all that was not
 * synced were lost. Names are kept at once (create, rename, unlink, mkdir), sizes and bytes at an
 * fsync of their file. That is a model, not a power cut: see LazyFS (Ramos et al., 2023), which has
 * it that way.
 *
 * unsynced WORK SAFE MOUNTPOINT CONTROL: in the foreground; ends when it is unmounted. CONTROL is the
 * control file of a node's disk (control_file.py): syncs take longer by what it says, and there is no
 * room where it says so; it is told how many of each there were. What changes the files is done one
 * at a time, but nobody waits for the slow sync of another file.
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

static const char *work, *safe;

enum { DELAY, FULL, INODE, SYNCED, SLOWED, REFUSED, WORDS };
static volatile int64_t *control;

static pthread_mutex_t turn = PTHREAD_MUTEX_INITIALIZER;
static void end_turn(int *taken) { pthread_mutex_unlock(&turn); }
#define IN_TURN __attribute__((cleanup(end_turn))) int taken = pthread_mutex_lock(&turn)

static int has_room(void) {
    if (control[FULL]) control[REFUSED]++;
    return !control[FULL];
}

/* Bytes of a file that were written since its last fsync: one span that covers them all. */
struct dirty {
    dev_t dev;
    ino_t ino;
    off_t low, high;
    struct dirty *next;
};
static struct dirty *dirties;

#define AT(folder, path, out) \
    char out[PATH_MAX]; \
    if (snprintf(out, PATH_MAX, "%s%s", folder, path) >= PATH_MAX) return -ENAMETOOLONG
#define BOTH(call_on_work, call_on_safe) \
    do { \
        if ((call_on_work) == -1) return -errno; \
        if ((call_on_safe) == -1 && errno != ENOENT) return -errno; \
        return 0; \
    } while (0)

static struct dirty *of(int fd) {
    struct stat at;
    if (fstat(fd, &at) == -1) return NULL;
    for (struct dirty *d = dirties; d; d = d->next)
        if (d->dev == at.st_dev && d->ino == at.st_ino) return d;
    struct dirty *d = calloc(1, sizeof *d);
    if (d == NULL) return NULL;
    *d = (struct dirty){at.st_dev, at.st_ino, 0, 0, dirties};
    return dirties = d;
}

static void forget(const char *path) { /* a file is going: its number may come to mean another */
    struct stat at;
    if (lstat(path, &at) == -1 || at.st_nlink > 1) return;
    for (struct dirty **d = &dirties; *d; d = &(*d)->next)
        if ((*d)->dev == at.st_dev && (*d)->ino == at.st_ino) {
            struct dirty *gone = *d;
            *d = gone->next;
            free(gone);
            return;
        }
}

static int note(int fd, off_t low, off_t high) {
    struct dirty *d = of(fd);
    if (d == NULL) return -ENOMEM;
    if (high <= low) return 0;
    if (d->low == d->high) {
        d->low = low;
        d->high = high;
    } else {
        if (low < d->low) d->low = low;
        if (high > d->high) d->high = high;
    }
    return 0;
}

/* A size that is not kept before an fsync. What is cut off counts as written: where the file grows
 * again there are zeros, not what the safe folder has there. */
static int cut_short(int fd, off_t size) {
    struct stat at;
    if (fstat(fd, &at) == -1 || ftruncate(fd, size) == -1) return -errno;
    return at.st_size > size ? note(fd, size, at.st_size) : 0;
}

/* Whether this thread has been killed: it still waits for an answer, but nobody will read it. */
static int is_killed(pid_t thread) {
    char path[32], line[128];
    unsigned long long pending = 0;
    snprintf(path, sizeof path, "/proc/%d/status", thread);
    FILE *status = fopen(path, "r");
    if (status == NULL) return 0;
    while (fgets(line, sizeof line, status) && sscanf(line, "SigPnd: %llx", &pending) != 1) continue;
    fclose(status);
    return pending >> (SIGKILL - 1) & 1;
}

static int64_t now(void) {
    struct timespec at;
    clock_gettime(CLOCK_MONOTONIC, &at);
    return at.tv_sec * 1000000000LL + at.tv_nsec;
}

/* The time that a sync takes on a slow disk. Whoever is killed meanwhile has not synced: it would
 * else have made durable all that it wrote, since a killed program waits for its last answer. */
static int take_time(void) {
    const int64_t look = 10000000, end = now() + control[DELAY];
    pid_t asker = fuse_get_context()->pid;
    if (control[DELAY] <= 0) return 0;
    __atomic_fetch_add(&control[SLOWED], 1, __ATOMIC_RELAXED);
    for (int64_t left; (left = end - now()) > 0;) {
        struct timespec wait = {0, left < look ? left : look};
        nanosleep(&wait, NULL);
        if (is_killed(asker)) return -EINTR;
    }
    return 0;
}

/* Copy what was written since the last fsync, and the size, to the safe folder. The work file's
 * own bytes need no real fsync: the machine stays up. */
static int sync_file(const char *path, int fd) {
    AT(safe, path, to);
    struct stat at;
    struct dirty *d = of(fd);
    if (d == NULL || fstat(fd, &at) == -1) return -EIO;
    int out = open(to, O_WRONLY | O_CREAT, at.st_mode & 07777);
    if (out == -1) return -errno;
    int failed = ftruncate(out, at.st_size) == -1 ? -errno : 0;
    static char part[1 << 16];
    off_t place = d->low, end = d->high < at.st_size ? d->high : at.st_size;
    while (!failed && place < end) {
        size_t want = end - place < (off_t)sizeof part ? (size_t)(end - place) : sizeof part;
        ssize_t got = pread(fd, part, want, place);
        if (got <= 0) break;
        if (pwrite(out, part, got, place) != got) failed = errno ? -errno : -EIO;
        place += got;
    }
    if (!failed) d->low = d->high = 0;
    close(out);
    return failed;
}

static int w_getattr(const char *path, struct stat *at, struct fuse_file_info *info) {
    if (info) return fstat(info->fh, at) == -1 ? -errno : 0;
    AT(work, path, here);
    return lstat(here, at) == -1 ? -errno : 0;
}

static int w_readdir(const char *path, void *into, fuse_fill_dir_t fill, off_t offset,
                     struct fuse_file_info *info, enum fuse_readdir_flags flags) {
    AT(work, path, here);
    DIR *folder = opendir(here);
    if (folder == NULL) return -errno;
    for (struct dirent *entry; (entry = readdir(folder));) fill(into, entry->d_name, NULL, 0, 0);
    closedir(folder);
    return 0;
}

static int opened(const char *path, struct fuse_file_info *info, mode_t mode, int create) {
    IN_TURN;
    if (create && !has_room()) return -ENOSPC;
    AT(work, path, here);
    AT(safe, path, there);
    /* The kernel has done what O_APPEND asks for; a write-only file is read when it is synced. */
    int flags = (info->flags & ~(O_APPEND | O_ACCMODE | O_DIRECT | O_TRUNC)) | O_RDWR;
    int fd = open(here, flags | (create ? O_CREAT : 0), mode);
    if (fd == -1 && (errno == EACCES || errno == EROFS) && !create)
        fd = open(here, info->flags & ~(O_APPEND | O_DIRECT));
    if (fd == -1) return -errno;
    info->fh = fd;
    if (info->flags & O_TRUNC) {
        int failed = cut_short(fd, 0);
        if (failed) return failed;
    }
    if (create) { /* the name is kept, and nothing in it */
        int empty = open(there, O_WRONLY | O_CREAT, mode);
        if (empty == -1) return -errno;
        close(empty);
    }
    return 0;
}

static int w_open(const char *path, struct fuse_file_info *info) {
    return opened(path, info, 0, 0);
}

static int w_create(const char *path, mode_t mode, struct fuse_file_info *info) {
    return opened(path, info, mode, 1);
}

static int w_read(const char *path, char *into, size_t size, off_t at, struct fuse_file_info *info) {
    ssize_t got = pread(info->fh, into, size, at);
    return got == -1 ? -errno : (int)got;
}

static int w_write(const char *path, const char *from, size_t size, off_t at,
                   struct fuse_file_info *info) {
    int syncs = info->flags & (O_SYNC | O_DSYNC), cut_off = syncs ? take_time() : 0;
    if (cut_off) return cut_off;
    IN_TURN;
    if (!has_room()) return -ENOSPC;
    ssize_t put = pwrite(info->fh, from, size, at);
    if (put == -1) return -errno;
    int failed = note(info->fh, at, at + put);
    if (!failed && syncs) failed = sync_file(path, info->fh);
    return failed ? failed : (int)put;
}

static int w_truncate(const char *path, off_t size, struct fuse_file_info *info) {
    IN_TURN;
    if (info) return cut_short(info->fh, size);
    AT(work, path, here);
    int fd = open(here, O_WRONLY);
    if (fd == -1) return -errno;
    int failed = cut_short(fd, size);
    close(fd);
    return failed;
}

static int w_fallocate(const char *path, int mode, off_t at, off_t size,
                       struct fuse_file_info *info) {
    IN_TURN;
    if (!has_room()) return -ENOSPC;
    return fallocate(info->fh, mode, at, size) == -1 ? -errno : note(info->fh, at, at + size);
}

static int w_fsync(const char *path, int only_data, struct fuse_file_info *info) {
    int cut_off = take_time();
    if (cut_off) return cut_off;
    IN_TURN;
    return sync_file(path, info->fh);
}

static int w_fsyncdir(const char *path, int only_data, struct fuse_file_info *info) {
    return 0;
}

static int w_release(const char *path, struct fuse_file_info *info) {
    close(info->fh);
    return 0;
}

static int w_unlink(const char *path) {
    IN_TURN;
    AT(work, path, here);
    AT(safe, path, there);
    forget(here);
    BOTH(unlink(here), unlink(there));
}

static int w_mkdir(const char *path, mode_t mode) {
    IN_TURN;
    AT(work, path, here);
    AT(safe, path, there);
    BOTH(mkdir(here, mode), mkdir(there, mode));
}

/* Sockets and pipes hold no data: a power cut takes them, and programs make them anew. */
static int w_mknod(const char *path, mode_t mode, dev_t device) {
    IN_TURN;
    if (!S_ISSOCK(mode) && !S_ISFIFO(mode)) return -ENOSYS;
    AT(work, path, here);
    return mknod(here, mode, device) == -1 ? -errno : 0;
}

static int w_rmdir(const char *path) {
    IN_TURN;
    AT(work, path, here);
    AT(safe, path, there);
    BOTH(rmdir(here), rmdir(there));
}

static int w_rename(const char *from, const char *to, unsigned int flags) {
    IN_TURN;
    if (flags & ~RENAME_NOREPLACE) return -EINVAL;
    AT(work, from, here);
    AT(work, to, there);
    AT(safe, from, safe_here);
    AT(safe, to, safe_there);
    if (!(flags & RENAME_NOREPLACE)) forget(there);
    if (renameat2(AT_FDCWD, here, AT_FDCWD, there, flags) == -1) return -errno;
    return rename(safe_here, safe_there) == -1 && errno != ENOENT ? -errno : 0;
}

static int w_link(const char *from, const char *to) {
    IN_TURN;
    AT(work, from, here);
    AT(work, to, there);
    AT(safe, from, safe_here);
    AT(safe, to, safe_there);
    BOTH(link(here, there), link(safe_here, safe_there));
}

static int w_symlink(const char *target, const char *path) {
    IN_TURN;
    AT(work, path, here);
    AT(safe, path, there);
    BOTH(symlink(target, here), symlink(target, there));
}

static int w_readlink(const char *path, char *into, size_t size) {
    AT(work, path, here);
    ssize_t got = readlink(here, into, size - 1);
    if (got == -1) return -errno;
    into[got] = 0;
    return 0;
}

static int w_chmod(const char *path, mode_t mode, struct fuse_file_info *info) {
    AT(work, path, here);
    AT(safe, path, there);
    BOTH(chmod(here, mode), chmod(there, mode));
}

static int w_chown(const char *path, uid_t user, gid_t group, struct fuse_file_info *info) {
    AT(work, path, here);
    AT(safe, path, there);
    BOTH(lchown(here, user, group), lchown(there, user, group));
}

static int w_utimens(const char *path, const struct timespec times[2],
                     struct fuse_file_info *info) {
    AT(work, path, here);
    return utimensat(AT_FDCWD, here, times, AT_SYMLINK_NOFOLLOW) == -1 ? -errno : 0;
}

static int w_statfs(const char *path, struct statvfs *into) {
    return statvfs(work, into) == -1 ? -errno : 0;
}

static const struct fuse_operations operations = {
    .getattr = w_getattr, .readdir = w_readdir, .open = w_open, .create = w_create,
    .read = w_read, .write = w_write, .truncate = w_truncate, .fallocate = w_fallocate,
    .fsync = w_fsync, .fsyncdir = w_fsyncdir, .release = w_release, .unlink = w_unlink,
    .mknod = w_mknod, .mkdir = w_mkdir, .rmdir = w_rmdir, .rename = w_rename, .link = w_link,
    .symlink = w_symlink, .readlink = w_readlink, .chmod = w_chmod, .chown = w_chown,
    .utimens = w_utimens, .statfs = w_statfs,
};

int main(int count, char **words) {
    if (count != 5) {
        fprintf(stderr, "usage: unsynced WORK SAFE MOUNTPOINT CONTROL\n");
        return 2;
    }
    work = realpath(words[1], NULL);
    safe = realpath(words[2], NULL);
    int fd = open(words[4], O_RDWR | O_CREAT, 0644);
    size_t size = WORDS * sizeof *control;
    if (work == NULL || safe == NULL || fd == -1 || ftruncate(fd, size) == -1 ||
        (control = mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0)) == MAP_FAILED) {
        perror("unsynced");
        return 2;
    }
    close(fd);
    umask(0);
    char *fuse[] = {words[0], "-f", "-o", "default_permissions,auto_unmount", words[3], NULL};
    return fuse_main(5, fuse, &operations, NULL);
}
