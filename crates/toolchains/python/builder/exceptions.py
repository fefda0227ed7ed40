"""Hides the exception handling of a shared library from componentize-py, which cannot load it. Nodes can, and `longjmp` needs it.

The linker runs only the initializers of a library, so the other functions can trap until the engine is linked.
"""

import io
from collections.abc import Iterable

from component import CODE, CORE_MODULE, EXPORT, TRAP, Section, number, read_number, read_sections, vector, write_sections

IMPORT, GLOBAL, START, TAG = 2, 6, 8, 13
FUNCTION_KIND, TABLE_KIND, MEMORY_KIND, GLOBAL_KIND = range(4)


def hidden(library: bytes) -> bytes:
    sections = read_sections(library)
    if TAG not in dict(sections):
        return library
    return write_sections(
        library, [(kind, initializers_only(dict(sections)) if kind == CODE else body) for kind, body in sections if kind != TAG]
    )


def restored(component: bytes, libraries: Iterable[bytes]) -> bytes:
    """Undoes `hidden` for these libraries in a linked component."""
    originals = {initializers_only(parts): parts for parts in (dict(read_sections(library)) for library in libraries) if TAG in parts}

    def module(binary: bytes) -> bytes:
        sections = read_sections(binary)
        if not (original := originals.get(dict(sections).get(CODE, b""))):
            return binary
        changed: list[Section] = [(kind, original[CODE] if kind == CODE else body) for kind, body in sections]
        changed.insert(next(at for at, (kind, _) in enumerate(sections) if kind >= GLOBAL), (TAG, original[TAG]))
        return write_sections(binary, changed)

    if not originals:
        return component
    return write_sections(component, [(kind, module(body) if kind == CORE_MODULE else body) for kind, body in read_sections(component)])


def initializers_only(sections: dict[int, bytes]) -> bytes:
    """The code section. wasm-ld puts its initializers first, and exports them or makes them the start function."""
    indexes = [read_number(io.BytesIO(sections[START]))] if START in sections else []
    exports = io.BytesIO(sections[EXPORT])
    for _ in range(read_number(exports)):
        name, kind, index = exports.read(read_number(exports)), exports.read(1)[0], read_number(exports)
        indexes += [index] if kind == FUNCTION_KIND and name.startswith(b"__wasm_") else []
    last = max(indexes, default=-1) - imported_functions(sections[IMPORT])
    code = io.BytesIO(sections[CODE])
    bodies = [code.read(read_number(code)) for _ in range(read_number(code))]
    return vector([number(len(body)) + body if at <= last else TRAP for at, body in enumerate(bodies)])


def imported_functions(section: bytes) -> int:
    stream, count = io.BytesIO(section), 0
    for _ in range(read_number(stream)):
        for _name in ("module", "field"):
            stream.read(read_number(stream))
        kind = stream.read(1)[0]
        count += kind == FUNCTION_KIND
        if kind in (TABLE_KIND, GLOBAL_KIND):
            stream.read(1)
        # The type of a function, the mutability of a global, or whether a minimum size is followed by a maximum.
        first = read_number(stream)
        for _limit in range(1 + (first & 1) if kind in (TABLE_KIND, MEMORY_KIND) else 0):
            read_number(stream)
    return count
