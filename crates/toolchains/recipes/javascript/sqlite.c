/* SQLite with its Unix backend, on the file system of the JavaScript runtime. A sandbox is the only process that uses its files, so
   locks and shared memory need no system: SQLite itself arbitrates between the connections of one process. */

#define _GNU_SOURCE 1

#include <errno.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

/* For WASI, SQLite would omit WAL, and would lock with directories that outlive a sandbox. */
#undef __wasi__

#ifndef F_SETLK
#define F_RDLCK 0
#define F_WRLCK 1
#define F_UNLCK 2
#define F_GETLK 12
#define F_SETLK 13
#define F_SETLKW 14
#endif

/* The limit of `getentropy`. */
#define ENTROPY_BYTES_MAX 256

/* Defined in engine/src/sqlite/files.rs. It calls a function of runtime/node/sqlite/files.ts with the path or else the descriptor,
   with `number`, and with `input` or else the length of `output`. A negative result is an error number. */
extern int shoal_file_call(const char *name, const char *path, int descriptor, double number, const void *input, void *output,
                           size_t length);

static int checked(int result) {
    errno = result < 0 ? -result : 0;
    return result < 0 ? -1 : result;
}

static int call(const char *name, const char *path, int descriptor, double number, void *output, size_t length) {
    return checked(shoal_file_call(name, path, descriptor, number, NULL, output, length));
}

static int shoal_open(const char *path, int flags, int mode) {
    int how = ((flags & O_WRONLY) ? 1 : 0) | ((flags & O_CREAT) ? 2 : 0) | ((flags & O_EXCL) ? 4 : 0);
    return call("open", path, 0, how, NULL, 0);
}

static int shoal_close(int descriptor) {
    return call("close", NULL, descriptor, 0, NULL, 0);
}

static ssize_t shoal_pread(int descriptor, void *buffer, size_t length, off_t offset) {
    return call("read", NULL, descriptor, offset, buffer, length);
}

static ssize_t shoal_pwrite(int descriptor, const void *buffer, size_t length, off_t offset) {
    return checked(shoal_file_call("write", NULL, descriptor, offset, buffer, NULL, length));
}

static int shoal_ftruncate(int descriptor, off_t length) {
    return call("truncate", NULL, descriptor, length, NULL, 0);
}

static int shoal_unlink(const char *path) {
    return call("unlink", path, 0, 0, NULL, 0);
}

/* It replaces `struct stat`, because one macro renames both the function and the structure. */
struct shoal_stat {
    mode_t st_mode;
    dev_t st_dev;
    ino_t st_ino;
    off_t st_size;
    int st_nlink, st_blksize, st_uid, st_gid;
};

static int read_status(const char *path, int descriptor, struct shoal_stat *status) {
    struct {
        double is_directory, device, inode, size;
    } found = {0};
    if (call("status", path, descriptor, 0, &found, sizeof found) < 0) {
        return -1;
    }
    mode_t mode = found.is_directory ? S_IFDIR | 0755 : S_IFREG | 0644;
    *status = (struct shoal_stat){mode, found.device, found.inode, found.size, .st_nlink = 1, .st_blksize = 4096};
    return 0;
}

static int shoal_stat(const char *path, struct shoal_stat *status) {
    return read_status(path, 0, status);
}

static int shoal_fstat(int descriptor, struct shoal_stat *status) {
    return read_status(NULL, descriptor, status);
}

static int shoal_access(const char *path, int mode) {
    return shoal_stat(path, &(struct shoal_stat){0});
}

static char *shoal_getcwd(char *buffer, size_t capacity) {
    memset(buffer, 0, capacity);
    return call("directory", NULL, 0, 0, buffer, capacity - 1) < 0 ? NULL : buffer;
}

/* Grants every lock, and reports that no other process holds a lock. */
static int shoal_fcntl(int descriptor, int command, ...) {
    if (command == F_GETLK) {
        va_list values;
        va_start(values, command);
        va_arg(values, struct flock *)->l_type = F_UNLCK;
        va_end(values);
    }
    return 0;
}

/* SQLite maps only the WAL index, once for all connections. The first connection rebuilds it from the WAL. */
static void *shoal_mmap(void *address, size_t length, int protection, int flags, int descriptor, off_t offset) {
    void *memory = calloc(1, length);
    return memory ? memory : MAP_FAILED;
}

static int shoal_munmap(void *address, size_t length) {
    free(address);
    return 0;
}

static int shoal_fchmod(int descriptor, mode_t mode) {
    return 0;
}

/* SQLite changes the owner of a file only as root. */
static uid_t shoal_geteuid(void) {
    return 65534;
}

static int shoal_fchown(int descriptor, uid_t user, gid_t group) {
    return 0;
}

#define access shoal_access
#define close shoal_close
#define fchmod shoal_fchmod
#define fchown shoal_fchown
#define fcntl shoal_fcntl
#define fstat shoal_fstat
#define ftruncate shoal_ftruncate
#define getcwd shoal_getcwd
#define geteuid shoal_geteuid
#define lstat shoal_stat
#define mmap shoal_mmap
#define munmap shoal_munmap
#define open shoal_open
#define pread shoal_pread
#define pwrite shoal_pwrite
#define stat shoal_stat
#define unlink shoal_unlink
#define getenv(name) NULL
#define getpid() 1

#include "sqlite3.c"

static int shoal_random_bytes(sqlite3_vfs *vfs, int length, char *buffer) {
    length = length < ENTROPY_BYTES_MAX ? length : ENTROPY_BYTES_MAX;
    return getentropy(buffer, length) == 0 ? length : 0;
}

/* Nothing else runs while SQLite waits, so no lock can become free. */
static int shoal_sleep(sqlite3_vfs *vfs, int microseconds) {
    return microseconds;
}

int shoal_sqlite_init(const char *unused) {
    sqlite3_vfs *vfs = sqlite3_vfs_find(NULL);
    vfs->xRandomness = shoal_random_bytes;
    vfs->xSleep = shoal_sleep;
    return SQLITE_OK;
}

/* Makes each copy of the memory draw its own seed for `random()`. */
void shoal_sqlite_reseed(void) {
    if (sqlite3GlobalConfig.isInit) {
        sqlite3_randomness(0, NULL);
    }
}
