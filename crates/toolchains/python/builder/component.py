"""The binary form of the component. Only the module with the memory changes, so a node compiles the others once."""

import io
import struct

PAGE_BYTES = 1 << 16
HEADER_BYTES = 8
CORE_MODULE, COMPONENT_TYPE, COMPONENT_EXPORT = 1, 7, 11
MEMORY, EXPORT, CODE, DATA, DATA_COUNT = 5, 7, 10, 11, 12
I32_CONST, END = b"\x41", b"\x0b"

# The length of a function's body, no locals, `unreachable` and the end.
TRAP = b"\x03\x00\x00" + END

# A node preloads a component whose image module also exports its memory under this name.
PRELOAD_MARKER = "shoal-preload"

# These exports tell a node that the program answers wake requests, and that it can write to a Volume.
FEATURE_MARKERS = ("shoal-lifecycle", "shoal-volumes")

Section = tuple[int, bytes]

# One unused type, `future`. A node runs a component with any asynchronous type on its engine with the deep stack. On the other engine,
# the native stack overflows before CPython's own check can raise `RecursionError`.
DEEP_STACK_MARKER: Section = (COMPONENT_TYPE, b"\x01\x65\x00")


def read_number(stream: io.BytesIO) -> int:
    byte = stream.read(1)[0]
    return byte if byte < 128 else (byte & 127) + 128 * read_number(stream)


def number(value: int, is_signed: bool = False) -> bytes:
    is_last = -64 <= value < 64 if is_signed else value < 128
    return bytes([value & 127]) if is_last else bytes([value & 127 | 128]) + number(value >> 7, is_signed)


def name(text: str) -> bytes:
    return number(len(text.encode())) + text.encode()


def vector(items: list[bytes]) -> bytes:
    return number(len(items)) + b"".join(items)


def memory_exports(*names: str) -> bytes:
    return vector([name(text) + b"\x02\0" for text in names])


def read_sections(binary: bytes) -> list[Section]:
    stream, sections = io.BytesIO(binary), []
    stream.seek(HEADER_BYTES)
    while kind := stream.read(1):
        sections.append((kind[0], stream.read(read_number(stream))))
    return sections


def write_sections(original: bytes, sections: list[Section]) -> bytes:
    return b"".join([original[:HEADER_BYTES], *(part for kind, body in sections for part in (bytes([kind]), number(len(body)), body))])


def with_archive(component: bytes, place: int, archive: bytes, preloads: bool) -> bytes:
    """Appends `archive` to the memory of the engine, and writes its address and length at `place`."""
    sections = read_sections(component)
    position = next(at for at, (kind, body) in enumerate(sections) if kind == CORE_MODULE and MEMORY in dict(read_sections(body)))
    sections[position] = CORE_MODULE, grown(sections[position][1], place, archive, preloads)
    return write_sections(component, [*sections, feature_markers(sections), DEEP_STACK_MARKER])


def feature_markers(sections: list[Section]) -> Section:
    """Only the names matter, so they are further names of an exported function."""
    exports = b"".join(body for kind, body in sections if kind == COMPONENT_EXPORT)
    item = io.BytesIO(exports.partition(name("shoal-prepare"))[2])
    function = item.read(1) + number(read_number(item))
    return COMPONENT_EXPORT, vector([b"\0" + name(marker) + function + b"\0" for marker in FEATURE_MARKERS])


def grown(module: bytes, place: int, archive: bytes, preloads: bool) -> bytes:
    sections = read_sections(module)
    memory = io.BytesIO(dict(sections)[MEMORY])
    count_and_flags, pages = memory.read(2), read_number(memory)
    address = pages * PAGE_BYTES
    added = [segment(place, struct.pack("<II", address, len(archive))), segment(address, archive)]

    def changed(kind: int, body: bytes) -> bytes:
        if kind == MEMORY:
            return count_and_flags + number(pages + -(-len(archive) // PAGE_BYTES)) + memory.read()
        if kind == EXPORT and preloads:
            return memory_exports("memory", PRELOAD_MARKER)
        if kind in (DATA, DATA_COUNT):
            stream = io.BytesIO(body)
            return b"".join([number(read_number(stream) + len(added)), stream.read(), *(added if kind == DATA else [])])
        return body

    return write_sections(module, [(kind, changed(kind, body)) for kind, body in sections])


def segment(address: int, content: bytes) -> bytes:
    return b"".join([b"\0", I32_CONST, number(address, is_signed=True), END, number(len(content)), content])


def without_code(component: bytes, libraries: list[bytes]) -> bytes:
    """The functions of these libraries trap, and take no time to compile."""
    unwanted = {dict(read_sections(library)).get(CODE) for library in libraries}

    def emptied(kind: int, body: bytes) -> Section:
        if kind != CODE or body not in unwanted:
            return kind, body
        count = read_number(io.BytesIO(body))
        return kind, number(count) + TRAP * count

    def module(binary: bytes) -> bytes:
        return write_sections(binary, [emptied(kind, body) for kind, body in read_sections(binary)])

    return write_sections(component, [(kind, module(body) if kind == CORE_MODULE else body) for kind, body in read_sections(component)])
