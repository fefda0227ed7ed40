"""Rewrites a linked engine so that a node can replace its memory with the memory of a program whose top level has run.

No index of the component changes, and neither do the modules that a node shares between programs. The edits depend on the output of the
pinned version of componentize-py; each edit fails unless it finds exactly what it expects.
"""

import io
import re

from component import (
    CODE,
    CORE_MODULE,
    DATA,
    DATA_COUNT,
    END,
    EXPORT,
    I32_CONST,
    MEMORY,
    Section,
    memory_exports,
    name,
    number,
    read_number,
    read_sections,
    vector,
    write_sections,
)
from errors import BuildError

IMPORT = 2
CORE_INSTANCE, ALIAS = 2, 6
I32_LOAD = b"\x28\x02\x00"

# The first core instances. The linker uses the second only to rename a function of the first for the main module, so the image replaces it.
SHIM, IMAGE = 0, 1

WRAPPED = ("shoal-prepare", "shoal-memory", "cabi_post_shoal-memory")

# Python can neither call the C library nor return its own memory without a copy.
WRAPPER = """
(module
  (import "image" "memory" (memory 0))
  (import "bindings" "shoal-prepare" (func $prepare (result i32)))
  ;; Closes all descriptors. The C library reopens the standard streams and the preopened directories on demand.
  (import "libc" "__wasilibc_reset_preopens" (func $close_descriptors))
  (func (export "shoal-prepare") (result i32) (local $result i32)
    (local.set $result (call $prepare))
    (if (i32.eqz (i32.load8_u (local.get $result))) (then (call $close_descriptors)))
    (local.get $result))
  (func (export "shoal-memory") (param $page i32) (result i32) (local $length i32)
    (local.set $length (select (i32.const 65536) (i32.const 0) (i32.lt_u (local.get $page) (memory.size))))
    (i32.store (i32.const {return_area}) (i32.mul (local.get $page) (local.get $length)))
    (i32.store offset=4 (i32.const {return_area}) (local.get $length))
    (i32.const {return_area}))
  (func (export "cabi_post_shoal-memory") (param i32)))
"""


def rewrite(component: bytes, pid_address: int, return_area: int) -> bytes:
    sections = read_sections(component)
    split_off_image(sections)
    read_pid_from(sections, pid_address)
    wrap_exports(sections, return_area)
    return write_sections(component, sections)


def split_off_image(sections: list[Section]) -> None:
    """Moves the memory and its data from the main module into a module without code."""
    position = positions(sections, CORE_MODULE)[0]
    main = sections[position][1]
    parts = read_sections(main)
    data = [part for part in parts if part[0] in (DATA_COUNT, DATA)]
    image = add_module(sections, write_sections(main, [(MEMORY, dict(parts)[MEMORY]), (EXPORT, memory_exports("memory")), *data]))

    limits = dict(parts)[MEMORY][1:]
    old_imports = [name("wasi_snapshot_preview1") + name("reset_adapter_state")]
    new_imports = [name("image") + name("memory") + b"\x02" + limits, name("shim") + name("0")]
    replace(parts, IMPORT, vector(old_imports), vector(new_imports))
    sections[position] = CORE_MODULE, write_sections(main, [part for part in parts if part[0] not in (MEMORY, DATA_COUNT, DATA)])

    renaming = b"\x01" + vector([name("reset_adapter_state") + b"\0\0"])
    old_instances = renaming + instantiation(0, wasi_snapshot_preview1=IMAGE)
    replace(sections, CORE_INSTANCE, old_instances, instantiation(image) + instantiation(0, shim=SHIM, image=IMAGE))


def read_pid_from(sections: list[Section], address: int) -> None:
    """`getpid` of the C library returns a constant. Each copy of OpenSSL reseeds all its generators when the result changes."""

    def body(instructions: bytes) -> bytes:
        return number(len(instructions) + 2) + b"\0" + instructions + END

    position, _ = find(sections, CORE_MODULE, re.escape(name("name")) + b"\0." + re.escape(name("libwasi-emulated-getpid.so")))
    library = sections[position][1]
    parts = read_sections(library)
    replace(parts, CODE, body(I32_CONST + number(42)), body(I32_CONST + number(address, is_signed=True) + I32_LOAD))
    sections[position] = CORE_MODULE, write_sections(library, parts)


def wrap_exports(sections: list[Section], return_area: int) -> None:
    # A build that links no engine should not wait for this import.
    import wasmtime

    module = add_module(sections, bytes(wasmtime.wat2wasm(WRAPPER.format(return_area=return_area))))
    bindings, libc = exporter(sections, "shoal-prepare"), exporter(sections, "__wasilibc_reset_preopens")
    instances = positions(sections, CORE_INSTANCE)
    wrapper = sum(read_number(io.BytesIO(sections[position][1])) for position in instances)
    sections.insert(instances[-1] + 1, (CORE_INSTANCE, vector([instantiation(module, image=IMAGE, bindings=bindings, libc=libc)])))
    for function in WRAPPED:
        replace(sections, ALIAS, number(bindings) + name(function), number(wrapper) + name(function))


def add_module(sections: list[Section], module: bytes) -> int:
    modules = positions(sections, CORE_MODULE)
    sections.insert(modules[-1] + 1, (CORE_MODULE, module))
    return len(modules)


def instantiation(module: int, **instances: int) -> bytes:
    return b"\0" + number(module) + vector([name(key) + b"\x12" + number(index) for key, index in instances.items()])


def exporter(sections: list[Section], function: str) -> int:
    """The index of the core instance from which the component takes `function`."""
    _, alias = find(sections, ALIAS, rb"\x00\x00\x01([\x80-\xff]*[\x00-\x7f])" + re.escape(name(function)))
    return read_number(io.BytesIO(alias[1]))


def positions(sections: list[Section], kind: int) -> list[int]:
    return [position for position, section in enumerate(sections) if section[0] == kind]


def find(sections: list[Section], kind: int, pattern: bytes) -> tuple[int, re.Match[bytes]]:
    found = [(position, match) for position in positions(sections, kind) for match in re.finditer(pattern, sections[position][1])]
    if len(found) != 1:
        raise BuildError(f"the linked engine has {len(found)} matches for {pattern!r} instead of one; this is a bug in Shoal")
    return found[0]


def replace(sections: list[Section], kind: int, old: bytes, new: bytes) -> None:
    position, _ = find(sections, kind, re.escape(old))
    sections[position] = kind, sections[position][1].replace(old, new)
