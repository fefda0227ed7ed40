"""Wraps functions of a shared library in a linked engine."""

import io
from collections.abc import Callable

from component import CODE, CORE_MODULE, END, name, number, read_number, read_sections, vector, write_sections

CUSTOM, TYPE, FUNCTION = 0, 1, 3
FUNCTION_NAMES = 1
CALL, CALL_INDIRECT, LOCAL_GET, IF = b"\x10", b"\x11", b"\x20", b"\x04\x40"


class Library:
    def __init__(self, binary: bytes) -> None:
        self.binary, self.sections = binary, read_sections(binary)
        self.parts = dict(self.sections)
        code, declarations = io.BytesIO(self.parts[CODE]), io.BytesIO(self.parts[FUNCTION])
        self.bodies = [read_bytes(code) for _ in range(read_number(code))]
        self.types = [read_number(declarations) for _ in range(read_number(declarations))]
        self.indices = function_indices(next(body for kind, body in self.sections if kind == CUSTOM and body.startswith(name("name"))))
        # Every function has a name, and the imported functions come first.
        self.imported = max(self.indices.values()) + 1 - len(self.bodies)

    def call(self, function: str) -> bytes:
        return CALL + number(self.indices[function])

    def wrap(self, function: str, before: bytes, after: bytes) -> None:
        """Runs these instructions around `function`. Its code moves to the end of the library, so no index changes."""
        own = self.indices[function] - self.imported
        moved = self.imported + len(self.bodies)
        self.bodies.append(self.bodies[own])
        self.types.append(self.types[own])
        self.bodies[own] = vector([]) + before + self.arguments(own) + CALL + number(moved) + after + END

    def redirect(self, function: str, pointer: bytes) -> None:
        """Replaces `function` with a call of the function whose position in the table the instructions `pointer` give."""
        own = self.indices[function] - self.imported
        self.bodies[own] = vector([]) + self.arguments(own) + pointer + CALL_INDIRECT + number(self.types[own]) + number(0) + END

    def arguments(self, own: int) -> bytes:
        return b"".join(local(index) for index in range(parameter_counts(self.parts[TYPE])[self.types[own]]))

    def encode(self) -> bytes:
        bodies = [number(len(body)) + body for body in self.bodies]
        changed = {FUNCTION: vector([number(index) for index in self.types]), CODE: vector(bodies)}
        return write_sections(self.binary, [(kind, changed.get(kind, body)) for kind, body in self.sections])


def edited(component: bytes, marker: str, edit: Callable[[Library], None]) -> bytes:
    """Applies `edit` to the first library that contains the name `marker`."""
    sections = read_sections(component)
    position = next(at for at, (kind, body) in enumerate(sections) if kind == CORE_MODULE and name(marker) in body)
    library = Library(sections[position][1])
    edit(library)
    sections[position] = CORE_MODULE, library.encode()
    return write_sections(component, sections)


def local(index: int) -> bytes:
    return LOCAL_GET + number(index)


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
