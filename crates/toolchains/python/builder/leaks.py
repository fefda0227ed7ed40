"""Frees the buffers that the runtime library of componentize-py allocates for calls of the host and never frees.

Without these edits, a reused sandbox would keep a copy of all bytes that it has ever sent.
"""

from importlib.metadata import version

from component import END, I32_CONST, number
from errors import BuildError
from library import IF, Library, edited, local

# With a version that has fixed a leak, the edit would free the buffer twice.
LEAKING_VERSION = "0.25.1"

LOCAL_TEE, I32_LOAD, I32_EQZ, I32_OR = b"\x22", b"\x28\x02\x00", b"\x45", b"\x72"


def without_leaks(component: bytes) -> bytes:
    if version("componentize-py") != LEAKING_VERSION:
        raise BuildError(f"the fixes of memory leaks apply only to componentize-py {LEAKING_VERSION}; this is a bug in Shoal")
    return edited(component, "componentize_py_runtime.wasm", free_buffers)


def free_buffers(runtime: Library) -> None:
    def free_if(condition: bytes, address: bytes) -> bytes:
        """Frees the buffer when the call ends. The context of the call is always the first parameter, and `free` needs no length."""
        length, alignment, is_deferred = (I32_CONST + number(value) for value in (0, 1, 1))
        return condition + IF + local(0) + address + length + alignment + is_deferred + runtime.call("wit_dylib_dealloc_bytes") + END

    # (context, type, place) -> length. It copies `bytes` and writes the address of the copy to `place`. For other lists it writes 0.
    copy = local(2) + I32_LOAD
    runtime.wrap("wit_dylib_pop_list", b"", free_if(copy, copy))
    # (context, address, length). The host has allocated a buffer even for an empty string.
    runtime.wrap("wit_dylib_push_string", b"", free_if(local(2) + I32_EQZ, local(1)))
    # (context, type, address, length) -> whether it has freed the buffer. Otherwise the caller frees it, unless the list is empty.
    has_freed = LOCAL_TEE + number(1) + local(1)
    runtime.wrap("wit_dylib_push_list", b"", free_if(has_freed + local(3) + I32_OR + I32_EQZ, local(2)))
