/* The system calls of SQLite. Files are in a file system in Python, behind `shoal_sandbox.sqlite`. A sandbox is the only process that
   uses its files, so locks and shared memory need no system: SQLite itself arbitrates between the connections of one process. */

#include <Python.h>

#include <sqlite3.h>

#include "error_number.h"
#include "sqlite_platform.h"

/* The limit of `getentropy`. */
#define ENTROPY_BYTES_MAX 256

static PyObject *call_function(const char *name, const char *format, va_list values) {
    static PyObject *module;
    if (!module && !(module = PyImport_ImportModule("shoal_sandbox.sqlite"))) {
        return NULL;
    }
    PyObject *function = PyObject_GetAttrString(module, name);
    PyObject *arguments = function ? Py_VaBuildValue(format, values) : NULL;
    PyObject *result = arguments ? PyObject_CallObject(function, arguments) : NULL;
    Py_XDECREF(arguments);
    Py_XDECREF(function);
    return result;
}

/* Calls a function of the Python module. Bytes that it returns are copied to `buffer`. The result is their length, the number that
   it returns, 0 for None, or -1 with `errno`. */
static long call(void *buffer, size_t capacity, const char *name, const char *format, ...) {
    PyGILState_STATE state = PyGILState_Ensure();
    /* A connection may be closed while an exception unwinds. */
    PyObject *pending = PyErr_GetRaisedException();
    /* Collecting a cursor would enter SQLite again, in the middle of this operation. */
    int was_collecting = PyGC_Disable();
    va_list values;
    va_start(values, format);
    PyObject *result = call_function(name, format, values);
    va_end(values);
    long answer = 0;
    int number = 0;
    if (!result) {
        number = take_error_number();
    } else if (PyLong_Check(result)) {
        answer = PyLong_AsLong(result);
    } else if (PyBytes_Check(result) && (size_t)PyBytes_GET_SIZE(result) > capacity) {
        number = ERANGE;
    } else if (PyBytes_Check(result)) {
        answer = PyBytes_GET_SIZE(result);
        memcpy(buffer, PyBytes_AS_STRING(result), answer);
    }
    Py_XDECREF(result);
    if (was_collecting) {
        PyGC_Enable();
    }
    PyErr_SetRaisedException(pending);
    PyGILState_Release(state);
    errno = number;
    return number ? -1 : answer;
}

/* SQLite always passes the mode. */
int __wrap_open(const char *path, int flags, ...) {
    va_list values;
    va_start(values, flags);
    int mode = va_arg(values, int);
    va_end(values);
    return call(NULL, 0, "open_file", "(yii)", path, flags, mode);
}

int __wrap_close(int descriptor) {
    return call(NULL, 0, "close", "(i)", descriptor);
}

ssize_t __wrap_pread(int descriptor, void *buffer, size_t length, off_t offset) {
    return call(buffer, length, "pread", "(inL)", descriptor, (Py_ssize_t)length, offset);
}

ssize_t __wrap_pwrite(int descriptor, const void *buffer, size_t length, off_t offset) {
    return call(NULL, 0, "pwrite", "(iy#L)", descriptor, buffer, (Py_ssize_t)length, offset);
}

int __wrap_ftruncate(int descriptor, off_t length) {
    return call(NULL, 0, "ftruncate", "(iL)", descriptor, length);
}

int __wrap_fsync(int descriptor) {
    return call(NULL, 0, "fsync", "(i)", descriptor);
}

int __wrap_fchmod(int descriptor, mode_t mode) {
    return call(NULL, 0, "fchmod", "(iI)", descriptor, mode);
}

int __wrap_unlink(const char *path) {
    return call(NULL, 0, "unlink", "(y)", path);
}

int __wrap_access(const char *path, int mode) {
    return call(NULL, 0, "access", "(yi)", path, mode) == 1 ? 0 : -1;
}

char *__wrap_getcwd(char *buffer, size_t capacity) {
    long length = call(buffer, capacity - 1, "getcwd", "()");
    if (length < 0) {
        return NULL;
    }
    buffer[length] = 0;
    return buffer;
}

/* What the Python function `status` returns. */
struct packed_status {
    uint64_t mode, device, inode, size;
};

static int unpack(long length, const struct packed_status *packed, struct stat *status) {
    if (length < 0) {
        return -1;
    }
    *status = (struct stat){
        .st_mode = packed->mode, .st_dev = packed->device, .st_ino = packed->inode, .st_size = packed->size, .st_nlink = 1, .st_blksize = 4096};
    return 0;
}

int __wrap_fstat(int descriptor, struct stat *status) {
    struct packed_status packed;
    return unpack(call(&packed, sizeof packed, "status", "(i)", descriptor), &packed, status);
}

int __wrap_stat(const char *path, struct stat *status) {
    struct packed_status packed;
    return unpack(call(&packed, sizeof packed, "status", "(y)", path), &packed, status);
}

int __wrap_lstat(const char *path, struct stat *status) {
    return __wrap_stat(path, status);
}

/* Grants every lock, and reports that no other process holds a lock. */
int __wrap_fcntl(int descriptor, int command, ...) {
    if (command == F_GETLK) {
        va_list values;
        va_start(values, command);
        va_arg(values, struct flock *)->l_type = F_UNLCK;
        va_end(values);
    }
    return 0;
}

/* SQLite maps only the WAL index, once for all connections. The first connection rebuilds it from the WAL. */
void *__wrap_mmap(void *address, size_t length, int protection, int flags, int descriptor, off_t offset) {
    void *memory = calloc(1, length);
    return memory ? memory : MAP_FAILED;
}

int __wrap_munmap(void *address, size_t length) {
    free(address);
    return 0;
}

static int random_bytes(sqlite3_vfs *vfs, int length, char *buffer) {
    length = length < ENTROPY_BYTES_MAX ? length : ENTROPY_BYTES_MAX;
    return getentropy(buffer, length) == 0 ? length : 0;
}

/* Nothing else runs while SQLite waits, so no lock can become free. */
static int skip_sleep(sqlite3_vfs *vfs, int microseconds) {
    return microseconds;
}

static PyObject *reseed(PyObject *module, PyObject *unused) {
    sqlite3_randomness(0, NULL);
    Py_RETURN_NONE;
}

/* SQLite calls this when the module is imported. Without /dev/urandom, it would seed `random()` with the time. */
int shoal_sqlite_init(const char *unused) {
    static PyMethodDef definition = {"reseed", reseed, METH_NOARGS};
    sqlite3_vfs_find(NULL)->xRandomness = random_bytes;
    sqlite3_vfs_find(NULL)->xSleep = skip_sleep;
    return call(NULL, 0, "after_fork", "(N)", PyCFunction_New(&definition, NULL)) < 0 ? SQLITE_ERROR : SQLITE_OK;
}
