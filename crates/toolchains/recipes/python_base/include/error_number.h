/* Turns the exception of a file operation in Python into an error of the C library. */

#include <errno.h>

/* Clears the exception and returns its `errno`. Files take memory, so a lack of memory is a full disk. */
static int take_error_number(void) {
    int fallback = PyErr_ExceptionMatches(PyExc_MemoryError) ? ENOSPC : EIO;
    PyObject *error = PyErr_GetRaisedException();
    PyObject *attribute = error ? PyObject_GetAttrString(error, "errno") : NULL;
    int number = attribute ? PyLong_AsInt(attribute) : 0;
    Py_XDECREF(attribute);
    Py_XDECREF(error);
    PyErr_Clear();
    return number > 0 ? number : fallback;
}
