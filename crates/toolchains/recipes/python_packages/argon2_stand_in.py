"""The `ffi` and `lib` that argon2-cffi uses. It runs inside the module of `c/argon2.c`, which defines the functions declared here."""

# ruff: noqa: F821

from collections.abc import Callable
from typing import NoReturn

compute: Callable[..., int]
verify: Callable[[bytes, bytes, int], int]
encoded_length: Callable[..., int]
error_message: Callable[[int], bytes]


def refuse(what: str) -> NoReturn:
    raise NotImplementedError(f"{what} needs cffi, which WebAssembly does not have; use `PasswordHasher` or `hash_secret_raw`")


class Interface:
    NULL = bytearray()

    def new(self, kind: str, content: int | bytes = 0) -> bytearray:
        if kind not in ("char[]", "uint8_t[]"):
            refuse(f"`{kind}`")
        return bytearray(content)

    def string(self, text: bytes) -> bytes:
        return bytes(text).partition(b"\0")[0]

    def buffer(self, data: bytearray, length: int) -> memoryview:
        return memoryview(data)[:length]


class Library:
    Argon2_d, Argon2_i, Argon2_id = range(3)
    ARGON2_OK = 0
    ARGON2_VERIFY_MISMATCH = -35
    ARGON2_VERSION_10 = 0x10
    ARGON2_VERSION_13 = ARGON2_VERSION_NUMBER = 0x13

    def argon2_hash(self, *arguments: int | bytearray) -> int:
        time, memory, lanes, secret, _, salt, _, raw, length, encoded, _, kind, version = arguments
        return compute(time, memory, lanes, secret, salt, length, raw, encoded, kind, version)

    def argon2_verify(self, encoded: bytes, secret: bytes, length: int, kind: int) -> int:
        return verify(ffi.string(encoded), bytes(secret[:length]), kind)

    def argon2_encodedlen(self, *parameters: int) -> int:
        return encoded_length(*parameters)

    def argon2_error_message(self, status: int) -> bytes:
        return error_message(status)

    def argon2_ctx(self, *_: object) -> NoReturn:
        refuse("`argon2.low_level.core`")


ffi = Interface()
lib = Library()
