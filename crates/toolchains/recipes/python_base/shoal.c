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

static PyMethodDef functions[] = {
    {"memory", memory, METH_VARARGS, "memory(address, length): a read-only view of linear memory."},
    {NULL},
};

static PyModuleDef definition = {PyModuleDef_HEAD_INIT, .m_name = "_shoal", .m_methods = functions};

PyMODINIT_FUNC PyInit__shoal(void) {
    return PyModuleDef_Init(&definition);
}
