/* What libpq expects of an operating system. A sandbox has no users, signals or processes. */

#include <errno.h>
#include <signal.h>
#include <stdio.h>

#undef SIZEOF_LONG
#undef SIZEOF_SIZE_T
#undef SIZEOF_VOID_P
#undef PG_PRINTF_ATTRIBUTE
#define SIZEOF_LONG 4
#define SIZEOF_SIZE_T 4
#define SIZEOF_VOID_P 4
#define SIZEOF_LONG_LONG 8
#define SIZEOF_INTMAX_T 8
#define PG_PRINTF_ATTRIBUTE printf

#define HAVE_DECL_FDATASYNC 1
#define HAVE_DECL_STRCHRNUL 1
#define HAVE_DECL_STRLCAT 1
#define HAVE_DECL_STRLCPY 1
#define HAVE_DECL_STRSEP 1
#define HAVE_EXPLICIT_BZERO 1
#define HAVE_GETPEEREID 1
#define HAVE_INET_ATON 1
#define HAVE_INET_PTON 1
#define HAVE_POLL 1
#define HAVE_POLL_H 1
#define HAVE_SOCKLEN_T 1
#define STRERROR_R_INT 1

#ifndef EHOSTDOWN
#define EHOSTDOWN 1000
#endif

#define geteuid() 0
#define getpeereid(socket, user, group) (errno = ENOSYS, -1)
#define popen(command, mode) NULL
#define pclose(stream) (-1)

#define SIG_BLOCK 0
#define SIG_SETMASK 0
#define pthread_sigmask(how, set, previous) 0
#define sigaddset(set, signal) 0
#define sigemptyset(set) 0
#define sigismember(set, signal) 0
#define sigpending(set) 0
#define sigwait(set, signal) 0
