"""Compiles the C libraries that packages link. Each is a directory with `include/`, `lib/` and `licenses/`."""

import os
import re
import shutil
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from ..python_base import cpython
from ..python_base.libraries import C_FLAGS
from ..workshop import Argument, Rust, Workshop, Zig, emptied

SOURCES = Path(__file__).with_name("c")
SYSTEM = (SOURCES / "system.c", Path(cpython.__file__).with_name("files.c"))
SYSTEM_HEADER = Path(cpython.__file__).with_name("include") / "error_number.h"


class Toolchain:
    """The C compiler and CPython's headers. Creating it downloads them."""

    def __init__(self, shop: Workshop, rust: Rust) -> None:
        self.shop = shop
        self.rust = rust
        self.zig = Zig(shop)
        self.headers = cpython.headers(shop)

    def library(self, name: str, inputs: Sequence[Argument], fill: Callable[[Path], object]) -> Path:
        def prepare_and_fill(directory: Path) -> None:
            for part in ("include", "lib", "licenses"):
                (directory / part).mkdir()
            fill(directory)

        return self.shop.directory(name, [self.zig.identity, *C_FLAGS, *inputs], prepare_and_fill)

    def compile(self, sources: Sequence[Path], flags: Sequence[Argument], directory: Path) -> list[Path]:
        """Empties `directory`, and returns the object files in it."""
        objects = [directory / f"{index}-{source.stem}.o" for index, source in enumerate(sources)]

        def run(source: Path, output: Path) -> None:
            self.shop.run(self.zig.cc, *C_FLAGS, "-w", *flags, "-c", source.name, "-o", output, directory=source.parent)

        emptied(directory)
        with ThreadPoolExecutor(os.cpu_count()) as pool:
            list(pool.map(run, sources, objects))
        return objects

    def archive(self, library: Path, sources: Sequence[Path], flags: Sequence[Argument] = ()) -> Path:
        scratch = library.with_suffix(".objects")
        self.shop.run(self.zig.ar, "--format=gnu", "rcsD", library, *self.compile(sources, flags, scratch))
        shutil.rmtree(scratch)
        return library

    def system(self) -> list[str]:
        """The arguments of the linker that give a shared library the files and sockets of the sandbox."""

        def fill(directory: Path) -> None:
            self.archive(directory / "lib/libsystem.a", SYSTEM, ["-Os", f"-I{self.headers}", f"-iquote{SYSTEM_HEADER.parent}"])

        archive = self.library("python-system", [*SYSTEM, SYSTEM_HEADER, self.headers.name], fill) / "lib/libsystem.a"
        names = {name for source in SYSTEM for name in re.findall(r"\b__wrap_(\w+)", source.read_text("utf-8")) if name.islower()}
        return [str(archive), *(f"--wrap={name}" for name in sorted(names))]
