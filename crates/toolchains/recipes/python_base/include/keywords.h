/* Lets code from the Argument Clinic of CPython 3.13 call CPython 3.14, whose function has the additional parameter `varpos`. */

#define Py_BUILD_CORE_MODULE 1

#include <Python.h>
#include <pycore_modsupport.h>

#undef _PyArg_UnpackKeywords
#define _PyArg_UnpackKeywords(args, nargs, kwargs, kwnames, parser, minpos, maxpos, minkw, buffer) \
    (((minkw) == 0 && !(kwargs) && !(kwnames) && (minpos) <= (nargs) && (nargs) <= (maxpos) && (args)) \
         ? (args) \
         : (_PyArg_UnpackKeywords)(args, nargs, kwargs, kwnames, parser, minpos, maxpos, minkw, 0, buffer))
