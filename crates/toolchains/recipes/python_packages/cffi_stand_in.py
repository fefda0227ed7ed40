"""Replaces cryptography's cffi module `_openssl`, which only pyOpenSSL calls, with what cryptography reads on import."""

import types


class Library(types.SimpleNamespace):
    Cryptography_HAS_EVP_PKEY_DHX = 1

    def __dir__(self) -> list[str]:
        return ["Cryptography_HAS_EVP_PKEY_DHX"]

    def __getattr__(self, name: str) -> int:
        if name.startswith("Cryptography_HAS_"):
            return 0
        raise AttributeError(f"{name} needs cffi, which WebAssembly does not have")


def describe(package_version: str, openssl_version: int) -> None:
    lib.CRYPTOGRAPHY_PACKAGE_VERSION = package_version.encode()
    lib.OpenSSL_version_num = lambda: openssl_version


lib = Library()
ffi = types.SimpleNamespace(string=bytes)
