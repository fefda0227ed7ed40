/* `_shoal`: what the sandbox needs and Python cannot express. */

#include <Python.h>

static PyObject *memory(PyObject *module, PyObject *arguments) {
    long long address, length;
    if (!PyArg_ParseTuple(arguments, "LL:memory", &address, &length)) {
        return NULL;
    }
    long long size = (long long)__builtin_wasm_memory_size(0) * 65536;
    if (address < 0 || length < 0 || length > PY_SSIZE_T_MAX || address > size - length) {
        return PyErr_Format(PyExc_ValueError, "%lld bytes at %lld are outside the memory", length, address);
    }
    return PyMemoryView_FromMemory((char *)(uintptr_t)address, (Py_ssize_t)length, PyBUF_READ);
}

/* A function of `shoal_sandbox.time_zone`, or NULL for UTC. */
static PyObject *time_zone;

/* The builder makes this the body of `__secs_to_zone` in the C library, which `localtime` and `mktime` call and which knows only UTC. */
static void seconds_to_zone(long long seconds, int is_local, int *is_summer, int *offset, int *other_offset, const char **name) {
    int other = 0;
    *is_summer = *offset = 0;
    *name = "UTC";
    if (time_zone) {
        PyGILState_STATE state = PyGILState_Ensure();
        PyObject *pending = PyErr_GetRaisedException();
        /* The caller may be SQLite, which collecting a cursor would enter again. */
        int was_collecting = PyGC_Disable();
        PyObject *found = PyObject_CallFunction(time_zone, "Li", seconds, is_local);
        /* The function keeps the name alive. The C library cannot report a failure, and UTC would be a wrong result. */
        if (!found || !PyArg_ParseTuple(found, "piiy", is_summer, offset, &other, name)) {
            Py_FatalError("the local time cannot be computed");
        }
        Py_DECREF(found);
        if (was_collecting) {
            PyGC_Enable();
        }
        PyErr_SetRaisedException(pending);
        PyGILState_Release(state);
    }
    if (other_offset) {
        *other_offset = other;
    }
}

static PyObject *set_time_zone(PyObject *module, PyObject *function) {
    Py_XSETREF(time_zone, function == Py_None ? NULL : Py_NewRef(function));
    Py_RETURN_NONE;
}

static PyObject *time_zone_pointer(PyObject *module, PyObject *unused) {
    return PyLong_FromSize_t((uintptr_t)seconds_to_zone);
}

static PyMethodDef functions[] = {
    {"memory", memory, METH_VARARGS, "memory(address, length): a read-only view of linear memory."},
    {"set_time_zone", set_time_zone, METH_O, "set_time_zone(function): computes local times with it, or in UTC for None."},
    {"time_zone_pointer", time_zone_pointer, METH_NOARGS, "The position of `seconds_to_zone` in the table of functions."},
    {NULL},
};

static PyModuleDef definition = {PyModuleDef_HEAD_INIT, .m_name = "_shoal", .m_methods = functions};

PyMODINIT_FUNC PyInit__shoal(void) {
    return PyModuleDef_Init(&definition);
}
