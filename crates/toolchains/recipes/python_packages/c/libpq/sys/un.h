/* The address in WASI has no path. It is only needed to compile: the recipe makes libpq refuse Unix sockets. */

#include <sys/socket.h>

struct sockaddr_un {
    sa_family_t sun_family;
    char sun_path[108];
};
