/* OpenSSL opens its files here. They are in a file system in Python, which the C library does not see. */

#include <Python.h>

#include "error_number.h"

static PyObject *read_file(const char *path) {
    PyObject *open = PyImport_ImportModuleAttrString("builtins", "open");
    PyObject *file = open ? PyObject_CallFunction(open, "ss", path, "rb") : NULL;
    PyObject *content = file ? PyObject_CallMethod(file, "read", NULL) : NULL;
    PyObject *closed = content ? PyObject_CallMethod(file, "close", NULL) : NULL;
    if (!closed) {
        Py_CLEAR(content);
    }
    Py_XDECREF(closed);
    Py_XDECREF(file);
    Py_XDECREF(open);
    return content;
}

/* A stream that owns a copy of `content`. */
static FILE *stream_of(PyObject *content) {
    char *bytes;
    Py_ssize_t length;
    if (PyBytes_AsStringAndSize(content, &bytes, &length) < 0) {
        return NULL;
    }
    FILE *stream = fmemopen(NULL, length + 1, "w+");
    if (stream) {
        fwrite(bytes, 1, length, stream);
        rewind(stream);
    }
    return stream;
}

FILE *__wrap_fopen(const char *path, const char *mode) {
    if (mode[0] != 'r' || strchr(mode, '+')) {
        errno = EROFS;
        return NULL;
    }
    /* `_ssl` releases the interpreter around its calls of OpenSSL. */
    PyGILState_STATE state = PyGILState_Ensure();
    PyObject *content = read_file(path);
    FILE *stream = content ? stream_of(content) : NULL;
    int number = stream ? 0 : take_error_number();
    Py_XDECREF(content);
    PyGILState_Release(state);
    errno = number;
    return stream;
}
