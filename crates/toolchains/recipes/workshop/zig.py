"""The C compiler: the clang, the archiver and the wasi-libc headers in the Python package `ziglang`."""

import platform
import shutil
import zipfile
from pathlib import Path

from .report import BuildError
from .steps import Workshop

VERSION = "0.17.1"
CHECKSUMS = {
    "Darwin arm64": "09953b6af7f64168b915180a42774f520f92d86ef6331b28e33915c7e1f0bb23",
    "Darwin x86_64": "4e0b4b9c02b8d0d220e9948010f860b62ff11d96abb39762eca5fa2ef3f7bc97",
    "Linux aarch64": "b7c5f02fccd40f89b999ee16a1f5ddced56e6182370f8affe494bcf8a28cf07e",
    "Linux x86_64": "ea6cc5d87b033cf0aedfbc8f9549a908cae6c50ac31f1698188fa48a74524b54",
}
MEGABYTES = 101

# The prefixes of the files that are unpacked. The rest is for other targets and languages.
PARTS = ("zig", "lib/include/", "lib/libc/include/wasm-wasi-musl/", "lib/libc/include/generic-musl/", "lib/libc/wasi/")

# `zig clang` is the plain compiler. `zig cc` would add flags and a cache of its own.
SCRIPTS = {
    "clang": 'clang --target=wasm32-wasip2 -D__wasilibc_use_wasip2 -nostdinc -isystem "$zig/lib/include"'
    ' -idirafter "$zig/lib/libc/include/wasm-wasi-musl" -idirafter "$zig/lib/libc/include/generic-musl"'
    ' "-ffile-prefix-map=${zig%/*}/="',
    "ar": "ar",
    "ranlib": "ranlib",
}
INPUTS = [VERSION, *PARTS, repr(SCRIPTS)]


class Zig:
    """The installed tools. `cc` compiles for wasm32-wasip2, removes the work directory from paths, and does not link."""

    def __init__(self, shop: Workshop) -> None:
        self.directory = shop.directory("zig", INPUTS, lambda to: install(shop, to))
        # An input for the steps that use the compiler.
        self.identity = self.directory.name
        self.cc = self.directory / "clang"
        self.ar = self.directory / "ar"
        self.ranlib = self.directory / "ranlib"

    @staticmethod
    def megabytes(shop: Workshop) -> int:
        """The size of the download that is still needed."""
        return 0 if shop.location("zig", INPUTS).is_dir() else MEGABYTES

    def write_libc_license(self, licenses: Path) -> None:
        """Writes `wasi-libc.txt`."""
        libc = self.directory / "lib/libc/wasi"
        files = [*sorted(libc.rglob("LICENSE*")), *sorted(libc.rglob("COPYRIGHT"))]
        licenses.mkdir(exist_ok=True)
        (licenses / "wasi-libc.txt").write_bytes(
            b"\n".join(f"== {file.relative_to(libc)}\n\n".encode() + file.read_bytes() for file in files)
        )


def install(shop: Workshop, directory: Path) -> None:
    machine = f"{platform.system()} {platform.machine()}"
    if machine not in CHECKSUMS:
        raise BuildError(f"no C compiler is pinned for {machine}", "Build on Linux or macOS, on x86-64 or arm64.")
    download = directory / "download"
    with zipfile.ZipFile(shop.wheel(f"ziglang=={VERSION}", [CHECKSUMS[machine]], download)) as wheel:
        prefixes = tuple(f"ziglang/{part}" for part in PARTS)
        wheel.extractall(download, [name for name in wheel.namelist() if name.startswith(prefixes)])
    for name in ["zig", "lib"]:
        (download / "ziglang" / name).rename(directory / name)
    shutil.rmtree(download)
    for name, command in SCRIPTS.items():
        (directory / name).write_text(f'#!/bin/sh\nzig="${{0%/*}}"\nexec "$zig/zig" {command} "$@"\n')
    for name in ["zig", *SCRIPTS]:
        (directory / name).chmod(0o755)
