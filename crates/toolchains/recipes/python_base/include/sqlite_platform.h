/* Presents WASI to SQLite as Unix. For WASI, SQLite would omit WAL, and would lock with directories that outlive a sandbox. */

#define _GNU_SOURCE 1

#include <errno.h>
#include <fcntl.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

#undef __wasi__

#ifndef F_SETLK
#define F_RDLCK 0
#define F_WRLCK 1
#define F_UNLCK 2
#define F_GETLK 12
#define F_SETLK 13
#define F_SETLKW 14
#endif

/* SQLite changes the owner of a file only as root. */
static inline uid_t geteuid(void) {
    return 65534;
}

static inline int fchown(int descriptor, uid_t user, gid_t group) {
    errno = EPERM;
    return -1;
}
