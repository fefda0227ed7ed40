"""argon2-cffi-bindings needs cffi. Its copy of the reference implementation is compiled behind a module of our own instead."""

import shutil
from pathlib import Path

from ..python_base.libraries import SUFFIX, link
from .c_libraries import SOURCES, Toolchain

NAME = "argon2-cffi-bindings"
FILES = ("argon2.c", "blake2/blake2b.c", "core.c", "encoding.c", "ref.c")


def build(tools: Toolchain, source: Path, modules: Path) -> None:
    reference = source / "extras/libargon2"
    shutil.copy(Path(__file__).with_name("argon2_stand_in.py"), source)
    sources = [Path(shutil.copy(SOURCES / "argon2.c", source)), *(reference / "src" / name for name in FILES)]
    flags = ["-O3", "-msimd128", "-DARGON2_NO_THREADS", f"-I{reference}/include", f"-I{tools.headers}"]
    link(tools.rust, modules / f"_argon2_cffi_bindings/_ffi{SUFFIX}", tools.compile(sources, flags, source / "objects"), ["PyInit__ffi"])
