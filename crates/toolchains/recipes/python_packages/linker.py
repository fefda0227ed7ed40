"""The linker that rustc calls. It links a shared library for componentize-py where rustc asks for a standalone component."""

import os
import shutil
import sys
from collections.abc import Sequence
from pathlib import Path

SHARED = ["--shared", "--experimental-pic", "--unresolved-symbols=import-dynamic", "-Bsymbolic", "--no-export-dynamic"]
SMALL = ["--strip-all", "--compress-relocations", "-O2"]
STANDALONE = {"--allow-undefined", "--stack-first"}


def is_provided(library: str) -> bool:
    """Whether componentize-py has the library. A second C library would have a separate heap."""
    return library in ("c", "dl", "m", "pthread") or library.startswith("wasi-emulated-")


def translate(arguments: Sequence[str]) -> list[str]:
    """The arguments for wasm-ld."""
    kept = []
    remaining = iter(arguments)
    for argument in remaining:
        if argument == "-flavor":
            next(remaining)
        elif argument.startswith("-l"):
            library = argument[2:] or next(remaining)
            if not is_provided(library):
                kept.append(f"-l{library}")
        elif argument not in STANDALONE:
            kept.append(argument)
    # A call with a wrong signature is only a warning to the linker, and a trap when it runs.
    return [*kept, *SHARED, *SMALL, "--fatal-warnings"]


def main() -> None:
    # rustc puts SYSROOT/lib/rustlib/HOST/bin on the PATH. The Rust of a distribution may use the system's linker instead.
    if bundled := shutil.which("rust-lld"):
        os.environ["DYLD_FALLBACK_LIBRARY_PATH"] = str(Path(bundled).parent / "../../..")
        os.execv(bundled, [bundled, "-flavor", "wasm", *translate(sys.argv[1:])])
    if system := shutil.which("wasm-ld"):
        os.execv(system, [system, *translate(sys.argv[1:])])
    sys.exit("neither rust-lld nor wasm-ld is installed")


if __name__ == "__main__":
    main()
