"""Makes recursions in CPython's C code raise `RecursionError`, instead of a trap that ends the sandbox.

CPython measures only the stack in linear memory. Some recursions hardly use that stack, and would fill the native stack first. So each
of them passes through a function that reserves some bytes of the measured stack. Where CPython has no check, that function adds one.
"""

import io

from component import CODE, CORE_MODULE, END, I32_CONST, name, number, read_number, read_sections, vector, write_sections
from errors import BuildError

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
UNCHECKED_BYTES = 96

CUSTOM, TYPE, IMPORT, FUNCTION = 0, 1, 2, 3
FUNCTION_NAMES = 1
CALL, LOCAL_GET, I32_ADD, I32_SUB = b"\x10", b"\x20", b"\x6a", b"\x6b"
IF, RETURN, STORE_BYTE = b"\x04\x40", b"\x0f", b"\x3a\0\0"

# The stack pointer is the first global.
GET_POINTER, SET_POINTER = b"\x23\0", b"\x24\0"
FIRST_GLOBAL = name("env") + name("__stack_pointer")


def with_measured_recursions(component: bytes) -> bytes:
    sections = read_sections(component)
    position = next(at for at, (kind, body) in enumerate(sections) if kind == CORE_MODULE and name("scan_once_unicode") in body)
    sections[position] = CORE_MODULE, wrapped(sections[position][1])
    return write_sections(component, sections)


def wrapped(library: bytes) -> bytes:
    """Moves each recursive function to the end of the library, so no index changes."""
    sections = read_sections(library)
    parts = dict(sections)
    code, declarations = io.BytesIO(parts[CODE]), io.BytesIO(parts[FUNCTION])
    bodies = [read_bytes(code) for _ in range(read_number(code))]
    types = [read_number(declarations) for _ in range(read_number(declarations))]
    names = next(body for kind, body in sections if kind == CUSTOM and body.startswith(name("name")))
    indices, parameters = function_indices(names), parameter_counts(parts[TYPE])
    # Every function has a name, and the imported functions come first.
    imported = max(indices.values()) + 1 - len(bodies)
    if FIRST_GLOBAL not in parts[IMPORT].partition(name("__memory_base"))[0] or not indices.keys() >= {*RECURSIVE, *UNCHECKED, CHECK}:
        raise BuildError("the library of CPython has an unexpected form; this is a bug in Shoal")
    for function in (*RECURSIVE, *UNCHECKED):
        own = indices[function] - imported
        bodies.append(bodies[own])
        types.append(types[own])
        check = stack_check(indices[CHECK], UNCHECKED[function]) if function in UNCHECKED else b""
        bodies[own] = wrapper(imported + len(bodies) - 1, parameters[types[own]], UNCHECKED_BYTES if check else RESERVED_BYTES, check)
    changed = {FUNCTION: vector([number(index) for index in types]), CODE: vector([number(len(body)) + body for body in bodies])}
    return write_sections(library, [(kind, changed.get(kind, body)) for kind, body in sections])


def wrapper(function: int, parameters: int, reserved: int, check: bytes) -> bytes:
    arguments = b"".join(LOCAL_GET + number(index) for index in range(parameters))
    call = arguments + CALL + number(function)
    return vector([]) + move_pointer(I32_SUB, reserved) + check + call + move_pointer(I32_ADD, reserved) + END


def stack_check(function: int, failure: int) -> bytes:
    """The argument is the end of the error message: an empty string in the reserved bytes."""
    empty_string = GET_POINTER + I32_CONST + number(0) + STORE_BYTE + GET_POINTER
    fail = move_pointer(I32_ADD, UNCHECKED_BYTES) + I32_CONST + number(failure, is_signed=True) + RETURN
    return empty_string + CALL + number(function) + IF + fail + END


def move_pointer(step: bytes, count: int) -> bytes:
    return GET_POINTER + I32_CONST + number(count, is_signed=True) + step + SET_POINTER


def read_bytes(stream: io.BytesIO) -> bytes:
    return stream.read(read_number(stream))


def function_indices(names: bytes) -> dict[str, int]:
    section = io.BytesIO(names.removeprefix(name("name")))
    while section.read(1)[0] != FUNCTION_NAMES:
        read_bytes(section)
    entries = io.BytesIO(read_bytes(section))
    listed = [(read_number(entries), read_bytes(entries)) for _ in range(read_number(entries))]
    return {text.decode(): index for index, text in listed}


def parameter_counts(types: bytes) -> list[int]:
    """A type is one byte, its parameters and its results."""
    stream = io.BytesIO(types)
    signatures = [(stream.read(1), read_bytes(stream), read_bytes(stream)) for _ in range(read_number(stream))]
    return [len(parameters) for _, parameters, _ in signatures]
