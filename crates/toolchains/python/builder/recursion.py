"""Makes recursions in CPython's C code raise `RecursionError`, instead of a trap that ends the sandbox.

CPython measures only the stack in linear memory. Some recursions hardly use that stack, and would fill the native stack first. So each
of them passes through a function that reserves some bytes of the measured stack. Where CPython has no check, that function adds one.
"""

from component import END, I32_CONST, name, number
from errors import BuildError
from library import IF, Library, edited

RECURSIVE = (
    # C calls a function or resumes a generator.
    "_PyEval_EvalFrameDefault",
    # The compiler.
    *("astfold_expr", "ast2obj_expr", "validate_expr", "symtable_visit_expr", "codegen_visit_expr"),
    # Operations on nested data.
    *("_Py_Dealloc", "PyObject_RichCompare", "PyObject_Repr", "PyObject_Str", "exceptiongroup_split_recursive"),
    *("object_recursive_isinstance", "object_issubclass", "abstract_issubclass"),
    # The modules json, pickle and ElementTree.
    *("scan_once_unicode", "encoder_listencode_obj", "save", "_elementtree_Element___deepcopy___impl"),
)

ITERATORS = (
    *("map", "filter", "zip", "enum", "chain", "islice", "starmap", "filterfalse", "takewhile", "dropwhile"),
    *("compress", "accumulate", "zip_longest", "pairwise", "cycle", "batched", "groupby"),
)

# CPython has no check in these recursions, and relies on a stack of 8 MiB. The value is the function's result after an exception.
UNCHECKED = {
    # The content models of a DTD, and nested tuples.
    "conv_content_model": 0,
    "tuple_hash": -1,
    # Iterators that a program wraps around each other in a loop.
    **{f"{iterator}_next": 0 for iterator in ITERATORS},
}
CHECK = "Py_EnterRecursiveCall"

# More bytes would lower the depth of the data that programs can handle. Fewer bytes would let the native stack overflow.
RESERVED_BYTES = 384

# The unchecked functions have small frames.
UNCHECKED_BYTES = 128

IMPORT = 2
I32_ADD, I32_SUB = b"\x6a", b"\x6b"
RETURN, STORE_BYTE = b"\x0f", b"\x3a\0\0"

# The stack pointer is the first global.
GET_POINTER, SET_POINTER = b"\x23\0", b"\x24\0"
FIRST_GLOBAL = name("env") + name("__stack_pointer")


def with_measured_recursions(component: bytes) -> bytes:
    return edited(component, "scan_once_unicode", measure_recursions)


def measure_recursions(library: Library) -> None:
    has_stack_pointer = FIRST_GLOBAL in library.parts[IMPORT].partition(name("__memory_base"))[0]
    if not has_stack_pointer or not library.indices.keys() >= {*RECURSIVE, *UNCHECKED, CHECK}:
        raise BuildError("the library of CPython has an unexpected form; this is a bug in Shoal")
    for function in RECURSIVE:
        library.wrap(function, move_pointer(I32_SUB, RESERVED_BYTES), move_pointer(I32_ADD, RESERVED_BYTES))
    for function, failure in UNCHECKED.items():
        check = stack_check(library.call(CHECK), failure)
        library.wrap(function, move_pointer(I32_SUB, UNCHECKED_BYTES) + check, move_pointer(I32_ADD, UNCHECKED_BYTES))


def stack_check(call: bytes, failure: int) -> bytes:
    """The argument is the end of the error message: an empty string in the reserved bytes."""
    empty_string = GET_POINTER + I32_CONST + number(0) + STORE_BYTE + GET_POINTER
    fail = move_pointer(I32_ADD, UNCHECKED_BYTES) + I32_CONST + number(failure, is_signed=True) + RETURN
    return empty_string + call + IF + fail + END


def move_pointer(step: bytes, count: int) -> bytes:
    return GET_POINTER + I32_CONST + number(count, is_signed=True) + step + SET_POINTER
