"""Builds the extension modules that the CPython of componentize-py lacks: `build.py WORK_DIRECTORY [PACKAGE...]`.

The result is `python-modules.tar.gz` in the work directory, with all packages or with those that are named. `cargo xtask embed` runs this
script. It needs Debian, micromamba, cargo, a C compiler, make, patch and perl, and changes only the work directory and their caches.
"""

import gzip
import re
import shutil
import sys
import tarfile
from collections.abc import Iterable, Sequence
from pathlib import Path

import cpython
import openssl
import packages
from workshop import DEBIAN, HERE, TOOLS, WORK, emptied, install_tools, output, run

RESULT = WORK / "result"
SUFFIX = ".cpython-314-wasm32-wasi.so"
BUILTINS = DEBIAN / "usr/lib/llvm-22/lib/clang/22/lib/wasi/libclang_rt.builtins-wasm32.a"


def main() -> None:
    chosen = [package for package in packages.ALL if package.name in sys.argv[2:] or not sys.argv[2:]]
    WORK.mkdir(parents=True, exist_ok=True)
    install_tools()
    openssl.build()
    cpython.prepare()
    for package in chosen:
        packages.build(package)
    emptied(RESULT)
    modules = [
        link_module("_shoal", cpython.compile_file(HERE / "shoal.c")),
        link_module("_ssl", cpython.compile_module("_ssl.c")),
        link_module("_hashlib", cpython.compile_module("_hashopenssl.c")),
        *(link_module(package.module, package.archive) for package in chosen),
    ]
    link_openssl(modules)
    (RESULT / "versions.txt").write_text("".join(f"{package.name}=={package.version}\n" for package in chosen))
    write_licenses(chosen)
    pack()


def link_module(name: str, code: Path) -> Path:
    return link(name, [code], exports=["PyInit_" + name.rpartition(".")[2]])


def link_openssl(modules: Sequence[Path]) -> None:
    """Links the part of OpenSSL that `modules` use. It has the name of a module only so that componentize-py finds it."""
    defined = output(TOOLS / "bin/llvm-nm-22", "--quiet", "--extern-only", "--defined-only", "--just-symbol-name", *openssl.LIBRARIES)
    used = {name for module in modules for name in imports(module)} & set(defined.split())
    link("_libopenssl", [cpython.compile_file(HERE / "files.c"), *openssl.LIBRARIES, "--wrap=fopen"], exports=used)


def link(name: str, inputs: Sequence[Path | str], exports: Iterable[str]) -> Path:
    """Links a shared library. componentize-py resolves its undefined symbols among all libraries of the component."""
    library = RESULT / (name.replace(".", "/") + SUFFIX)
    library.parent.mkdir(parents=True, exist_ok=True)
    shared = ["--shared", "--experimental-pic", "--unresolved-symbols=import-dynamic", "-Bsymbolic", "--no-export-dynamic"]
    # A call with a wrong signature is only a warning to the linker, and a trap when it runs.
    small = ["--gc-sections", "--strip-all", "--compress-relocations", "-O2", "--fatal-warnings"]
    run(TOOLS / "bin/wasm-ld", *shared, *small, *(f"--export={one}" for one in sorted(exports)), *inputs, BUILTINS, "-o", library)
    return library


def imports(library: Path) -> set[str]:
    """The symbols that a shared library imports. An import is the name of a namespace and that of a symbol, each after its length."""
    content = library.read_bytes()
    found = re.finditer(rb"(?:\x03env|\x07GOT\.mem|\x08GOT\.func)([\x01-\x7f])", content)
    return {content[one.end() : one.end() + ord(one[1])].decode("latin-1") for one in found}


def write_licenses(chosen: Sequence[packages.Package]) -> None:
    directory = emptied(RESULT / "licenses")
    shutil.copy(cpython.DIRECTORY / "LICENSE", directory / "cpython.txt")
    shutil.copy(openssl.DIRECTORY / "LICENSE.txt", directory / "openssl.txt")
    shutil.copy(DEBIAN / "usr/share/doc/libclang-rt-22-dev-wasm32/copyright", directory / "compiler-rt.txt")
    shutil.copy(TOOLS / "share/doc/rust/licenses/Apache-2.0.txt", directory / "rust.txt")
    for package in chosen:
        (directory / f"{package.name}.txt").write_text(packages.licenses(package), encoding="utf-8")


def pack() -> None:
    """Writes an archive that depends only on the names and contents of the files."""
    with gzip.GzipFile(WORK / "python-modules.tar.gz", "wb", mtime=0) as packed, tarfile.open(fileobj=packed, mode="w") as archive:
        for path in sorted(path for path in RESULT.rglob("*") if path.is_file()):
            member = tarfile.TarInfo(path.relative_to(RESULT).as_posix())
            member.size = path.stat().st_size
            with path.open("rb") as content:
                archive.addfile(member, content)


if __name__ == "__main__":
    main()
