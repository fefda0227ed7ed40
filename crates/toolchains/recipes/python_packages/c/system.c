/* The files and sockets of a sandbox are in Python, where the C library does not see them. The linker redirects the calls of an
 * extension module to the functions `__wrap_NAME`, which call `shoal_sandbox.libc`. */

#include <Python.h>

#include <arpa/inet.h>
#include <fcntl.h>
#include <netdb.h>
#include <poll.h>
#include <sys/select.h>
#include <sys/stat.h>

enum { READABLE = 1, WRITABLE = 2, INVALID = 4 };

/* The last failure. Its message can say more than its number, such as which rule of the manifest is missing. */
static int failure_number;
static char failure_message[256];

/* The caller may have released the interpreter, and a destructor can run while an exception is raised. */
typedef struct {
    PyGILState_STATE state;
    PyObject *raised;
} Caller;

static Caller enter(void) {
    PyGILState_STATE state = PyGILState_Ensure();
    return (Caller){state, PyErr_GetRaisedException()};
}

static void take_failure(void) {
    PyObject *error = PyErr_GetRaisedException();
    PyObject *number = PyObject_GetAttrString(error, "errno");
    PyErr_Clear();
    int is_system_error = number && PyLong_Check(number);
    failure_number = is_system_error ? PyLong_AsInt(number) : EIO;
    PyObject *message = is_system_error ? PyObject_GetAttrString(error, "strerror") : PyObject_Repr(error);
    const char *text = message ? PyUnicode_AsUTF8(message) : NULL;
    snprintf(failure_message, sizeof failure_message, "%s", text ? text : strerror(EIO));
    Py_XDECREF(message);
    Py_XDECREF(number);
    Py_DECREF(error);
    PyErr_Clear();
}

/* Releases `result` and returns `value`. After an exception, it sets `errno` and returns -1. */
static long long leave(Caller caller, PyObject *result, long long value) {
    int has_failed = PyErr_Occurred() != NULL;
    if (has_failed) {
        take_failure();
    }
    Py_XDECREF(result);
    PyErr_SetRaisedException(caller.raised);
    PyGILState_Release(caller.state);
    if (has_failed) {
        errno = failure_number;
    }
    return has_failed ? -1 : value;
}

/* `format` describes a tuple of arguments. */
static PyObject *call_with(const char *name, const char *format, va_list values) {
    static PyObject *module;
    PyObject *arguments = Py_VaBuildValue(format, values);
    module = module ? module : PyImport_ImportModule("shoal_sandbox.libc");
    PyObject *function = arguments && module ? PyObject_GetAttrString(module, name) : NULL;
    PyObject *result = function ? PyObject_CallObject(function, arguments) : NULL;
    Py_XDECREF(function);
    Py_XDECREF(arguments);
    return result;
}

static PyObject *call(const char *name, const char *format, ...) {
    va_list values;
    va_start(values, format);
    PyObject *result = call_with(name, format, values);
    va_end(values);
    return result;
}

/* For a function that returns a number, or None for 0. */
static long long number_from(const char *name, const char *format, ...) {
    Caller caller = enter();
    va_list values;
    va_start(values, format);
    PyObject *result = call_with(name, format, values);
    va_end(values);
    return leave(caller, result, result && result != Py_None ? PyLong_AsLongLong(result) : 0);
}

static ssize_t leave_with_bytes(Caller caller, PyObject *bytes, void *buffer) {
    Py_ssize_t length = bytes ? PyBytes_Size(bytes) : 0;
    if (length > 0) {
        memcpy(buffer, PyBytes_AsString(bytes), length);
    }
    return leave(caller, bytes, length);
}

int __wrap_strerror_r(int number, char *buffer, size_t length) {
    snprintf(buffer, length, "%s", number && number == failure_number ? failure_message : strerror(number));
    return 0;
}

int __wrap_open(const char *path, int flags, ...) {
    va_list values;
    va_start(values, flags);
    int mode = flags & O_CREAT ? va_arg(values, int) : 0;
    va_end(values);
    return number_from("open_file", "(yii)", path, flags, mode);
}

ssize_t __wrap_read(int descriptor, void *buffer, size_t length) {
    Caller caller = enter();
    return leave_with_bytes(caller, call("read", "(in)", descriptor, length), buffer);
}

ssize_t __wrap_write(int descriptor, const void *data, size_t length) {
    return number_from("write", "(iy#)", descriptor, length ? data : "", length);
}

off_t __wrap_lseek(int descriptor, off_t offset, int whence) {
    return number_from("seek", "(iLi)", descriptor, offset, whence);
}

int __wrap_dup(int descriptor) {
    return number_from("duplicate", "(i)", descriptor);
}

int __wrap_close(int descriptor) {
    return number_from("close", "(i)", descriptor);
}

static int leave_with_status(Caller caller, PyObject *fields, struct stat *status) {
    *status = (struct stat){0};
    if (fields) {
        PyArg_ParseTuple(fields, "IL", &status->st_mode, &status->st_size);
    }
    return leave(caller, fields, 0);
}

int __wrap_stat(const char *path, struct stat *status) {
    Caller caller = enter();
    return leave_with_status(caller, call("status", "(y)", path), status);
}

int __wrap_fstat(int descriptor, struct stat *status) {
    Caller caller = enter();
    return leave_with_status(caller, call("status", "(i)", descriptor), status);
}

typedef union {
    struct sockaddr any;
    struct sockaddr_in four;
    struct sockaddr_in6 six;
} Address;

/* Converts a tuple of host and port, and returns the length of the address. */
static socklen_t address_of(PyObject *place, Address *address) {
    const char *host = "";
    int port = 0;
    PyArg_ParseTuple(place, "si", &host, &port);
    memset(address, 0, sizeof *address);
    if (inet_pton(AF_INET6, host, &address->six.sin6_addr) == 1) {
        address->six.sin6_family = AF_INET6;
        address->six.sin6_port = htons(port);
        return sizeof address->six;
    }
    inet_pton(AF_INET, host, &address->four.sin_addr);
    address->four.sin_family = AF_INET;
    address->four.sin_port = htons(port);
    return sizeof address->four;
}

typedef struct {
    struct addrinfo info;
    Address address;
} Entry;

int __wrap_getaddrinfo(const char *host, const char *service, const struct addrinfo *hints, struct addrinfo **found) {
    Caller caller = enter();
    PyObject *places = call("addresses", "(zzii)", host, service, hints ? hints->ai_family : AF_UNSPEC, hints ? hints->ai_flags : 0);
    Py_ssize_t count = places ? PyList_Size(places) : 0;
    Entry *entries = places ? calloc(count, sizeof *entries) : NULL;
    if (places && !entries) {
        PyErr_NoMemory();
    }
    for (Py_ssize_t at = 0; entries && at < count; at++) {
        Entry *entry = &entries[at];
        entry->info.ai_addrlen = address_of(PyList_GetItem(places, at), &entry->address);
        entry->info.ai_addr = &entry->address.any;
        entry->info.ai_family = entry->address.any.sa_family;
        entry->info.ai_socktype = SOCK_STREAM;
        entry->info.ai_protocol = IPPROTO_TCP;
        entry->info.ai_next = at + 1 < count ? &entry[1].info : NULL;
    }
    *found = (struct addrinfo *)entries;
    return leave(caller, places, 0) == 0 ? 0 : failure_number == EAI_AGAIN ? EAI_AGAIN : EAI_NONAME;
}

void __wrap_freeaddrinfo(struct addrinfo *found) {
    free(found);
}

const char *__wrap_gai_strerror(int code) {
    return failure_message;
}

int __wrap_socket(int family, int type, int protocol) {
    return number_from("socket", "(ii)", family, type);
}

int __wrap_connect(int descriptor, const struct sockaddr *target, socklen_t length) {
    Address address = {0};
    memcpy(&address, target, Py_MIN(length, sizeof address));
    int is_six = address.any.sa_family == AF_INET6;
    char host[INET6_ADDRSTRLEN];
    if (!inet_ntop(address.any.sa_family, is_six ? (void *)&address.six.sin6_addr : (void *)&address.four.sin_addr, host, sizeof host)) {
        return -1;
    }
    return number_from("connect", "(isi)", descriptor, host, ntohs(is_six ? address.six.sin6_port : address.four.sin_port));
}

ssize_t __wrap_send(int descriptor, const void *data, size_t length, int flags) {
    return number_from("send", "(iy#i)", descriptor, length ? data : "", length, flags);
}

ssize_t __wrap_recv(int descriptor, void *buffer, size_t length, int flags) {
    Caller caller = enter();
    return leave_with_bytes(caller, call("recv", "(ini)", descriptor, length, flags), buffer);
}

int __wrap_setsockopt(int descriptor, int level, int option, const void *value, socklen_t length) {
    return number_from("set_option", "(iiii)", descriptor, level, option, length == sizeof(int) ? *(const int *)value : 0);
}

int __wrap_getsockopt(int descriptor, int level, int option, void *value, socklen_t *length) {
    int number = number_from("get_option", "(iii)", descriptor, level, option);
    if (number < 0 && (level != SOL_SOCKET || option != SO_ERROR || errno == EBADF)) {
        return -1;
    }
    number = number < 0 ? errno : number;
    *length = Py_MIN(*length, sizeof number);
    memcpy(value, &number, *length);
    return 0;
}

int __wrap_getsockname(int descriptor, struct sockaddr *found, socklen_t *length) {
    Caller caller = enter();
    PyObject *place = call("local_address", "(i)", descriptor);
    if (place) {
        Address address;
        socklen_t needed = address_of(place, &address);
        memcpy(found, &address, Py_MIN(*length, needed));
        *length = needed;
    }
    return leave(caller, place, 0);
}

int __wrap_poll(struct pollfd *files, nfds_t count, int milliseconds) {
    Caller caller = enter();
    PyObject *wanted = PyList_New(count);
    for (nfds_t at = 0; wanted && at < count; at++) {
        int events = (files[at].events & POLLIN ? READABLE : 0) | (files[at].events & POLLOUT ? WRITABLE : 0);
        PyList_SET_ITEM(wanted, at, Py_BuildValue("(ii)", files[at].fd, events));
    }
    PyObject *occurred = PyErr_Occurred() ? NULL : call("poll", "(Oi)", wanted, milliseconds);
    Py_XDECREF(wanted);
    int ready = 0;
    for (nfds_t at = 0; occurred && at < count; at++) {
        int events = PyLong_AsInt(PyList_GetItem(occurred, at));
        files[at].revents = (events & READABLE ? POLLIN : 0) | (events & WRITABLE ? POLLOUT : 0) | (events & INVALID ? POLLNVAL : 0);
        ready += events != 0;
    }
    return leave(caller, occurred, ready);
}

/* On WASI, a set is a list of descriptors. */
int __wrap_select(int limit, fd_set *readers, fd_set *writers, fd_set *failed, struct timeval *timeout) {
    fd_set *sets[] = {readers, writers, failed};
    struct pollfd files[(readers ? readers->__nfds : 0) + (writers ? writers->__nfds : 0) + 1];
    nfds_t count = 0;
    for (int kind = 0; kind < 2; kind++) {
        for (size_t at = 0; sets[kind] && at < sets[kind]->__nfds; at++) {
            files[count++] = (struct pollfd){sets[kind]->__fds[at], kind ? POLLOUT : POLLIN};
        }
    }
    int ready = __wrap_poll(files, count, timeout ? Py_MIN(timeout->tv_sec * 1000 + (timeout->tv_usec + 999) / 1000, INT_MAX) : -1);
    for (int kind = 0; ready >= 0 && kind < 3; kind++) {
        if (sets[kind]) {
            FD_ZERO(sets[kind]);
        }
    }
    for (nfds_t at = 0; ready > 0 && at < count; at++) {
        if (files[at].revents & POLLNVAL) {
            errno = EBADF;
            return -1;
        }
        if (files[at].revents) {
            FD_SET(files[at].fd, files[at].events == POLLIN ? readers : writers);
        }
    }
    return ready;
}
