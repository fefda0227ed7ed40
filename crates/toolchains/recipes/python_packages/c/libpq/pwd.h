/* No user exists, so a connection must name its user. */

struct passwd {
    char *pw_name;
    char *pw_dir;
};

#define getpwuid_r(user, entry, buffer, length, found) (*(found) = NULL, 0)
