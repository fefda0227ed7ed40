/* `_argon2_cffi_bindings._ffi` without cffi: the reference implementation of Argon2 behind the calls that argon2-cffi makes. */

#include <Python.h>

#include "argon2.h"

static const char STAND_IN[] = {
#embed "argon2_stand_in.py"
    , 0};

/* cffi refuses a number that does not fit, where the format `I` would truncate it. */
static int to_number(PyObject *object, void *number) {
    return PyLong_AsUInt32(object, number) == 0;
}

static PyObject *hash(PyObject *module, PyObject *arguments) {
    uint32_t time, memory, lanes, length, type, version;
    Py_buffer secret, salt, raw, encoded;
    if (!PyArg_ParseTuple(arguments, "O&O&O&y*y*O&w*w*O&O&", to_number, &time, to_number, &memory, to_number, &lanes, &secret, &salt,
                          to_number, &length, &raw, &encoded, to_number, &type, to_number, &version)) {
        return NULL;
    }
    void *output = (size_t)raw.len >= length ? raw.buf : NULL;
    int status = argon2_hash(time, memory, lanes, secret.buf, secret.len, salt.buf, salt.len, output, length,
                             encoded.len ? encoded.buf : NULL, encoded.len, type, version);
    PyBuffer_Release(&secret);
    PyBuffer_Release(&salt);
    PyBuffer_Release(&raw);
    PyBuffer_Release(&encoded);
    return PyLong_FromLong(status);
}

static PyObject *verify(PyObject *module, PyObject *arguments) {
    const char *encoded, *secret;
    Py_ssize_t length;
    int type;
    if (!PyArg_ParseTuple(arguments, "yy#i", &encoded, &secret, &length, &type)) {
        return NULL;
    }
    return PyLong_FromLong(argon2_verify(encoded, secret, length, type));
}

static PyObject *encoded_length(PyObject *module, PyObject *arguments) {
    uint32_t time, memory, lanes, salt, length, type;
    if (!PyArg_ParseTuple(arguments, "O&O&O&O&O&O&", to_number, &time, to_number, &memory, to_number, &lanes, to_number, &salt, to_number,
                          &length, to_number, &type)) {
        return NULL;
    }
    return PyLong_FromSize_t(argon2_encodedlen(time, memory, lanes, salt, length, type));
}

static PyObject *error_message(PyObject *module, PyObject *arguments) {
    int status;
    return PyArg_ParseTuple(arguments, "i", &status) ? PyBytes_FromString(argon2_error_message(status)) : NULL;
}

static int run_stand_in(PyObject *module) {
    PyObject *names = PyModule_GetDict(module);
    PyObject *result = PyRun_String(STAND_IN, Py_file_input, names, names);
    Py_XDECREF(result);
    return result ? 0 : -1;
}

static PyMethodDef functions[] = {
    {"compute", hash, METH_VARARGS},
    {"verify", verify, METH_VARARGS},
    {"encoded_length", encoded_length, METH_VARARGS},
    {"error_message", error_message, METH_VARARGS},
    {NULL},
};

static PyModuleDef_Slot slots[] = {{Py_mod_exec, run_stand_in}, {0}};

static PyModuleDef definition = {PyModuleDef_HEAD_INIT, .m_name = "_ffi", .m_methods = functions, .m_slots = slots};

PyMODINIT_FUNC PyInit__ffi(void) {
    return PyModuleDef_Init(&definition);
}
