"""Builds a package with the build backend and the build requirements that it names, and compilers of C and Rust for WebAssembly."""

import json
import os
import re
import shlex
import shutil
import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from ..python_base.libraries import C_FLAGS
from ..workshop import Argument, BuildError, Edits, emptied, write_if_changed
from . import imaging, libpq, libxml
from .backend import HERE, Backends, Libraries
from .c_libraries import Toolchain

# What CPython's own build passes to extensions. Nodes compile the module again, which takes time in proportion to its size.
FLAGS = ("-Os", "-fno-strict-overflow", "-fvisibility=hidden")

# Packages read these results of CPython's `configure`, which the engine's `pyconfig.h` omits.
FEATURES = "HAVE_INTTYPES_H HAVE_POLL HAVE_PROTOTYPES HAVE_STDINT_H HAVE_STDLIB_H HAVE_STRING_H STDC_HEADERS".split()

# A diagnostic of clang, of the linker or of Cython. Cargo puts the name of a crate before the output of its C compiler.
COMPILER_ERROR = re.compile(
    r"(?<!\S)\S+:\d+:\d+: (?:fatal )?error: .*|\b(?:rust-lld|wasm-ld): error: .*|^\S+\.pyx:\d+:\d+: .*",
    re.MULTILINE,
)
# The first line of a diagnostic of rustc, and the location on its second line.
RUST_ERROR = re.compile(r"^(error(?:\[E\d+\])?: .*)\n *--> (\S+)", re.MULTILINE)
# The location and the message of a build script that gives up, usually because a C library is missing.
RUST_PANIC = re.compile(r"panicked at (\S+):\n\s*(.*)")
OTHER_ERROR = re.compile(r"^\W*(?:error|\w+Error)\b.*", re.MULTILINE | re.IGNORECASE)

# The build requirements that run cargo. Packages in C can also have a Cargo.toml, for their bindings to Rust.
RUST_BACKEND = re.compile(r"(maturin|setuptools[-_.]rust)(?![\w.-])", re.IGNORECASE)


@dataclass(frozen=True)
class Recipe:
    """What a package needs beyond its source distribution."""

    libraries: Sequence[Callable[[Toolchain], Path]] = ()
    flags: Sequence[str] = ()
    # The `config_settings` of its backend.
    settings: Mapping[str, str] = field(default_factory=dict)
    edits: Edits = field(default_factory=dict)


RECIPES = {
    "lxml": Recipe([libxml.build]),
    "pillow": Recipe([imaging.build], ["-O2", *imaging.LONGJMP_FLAGS], {"platform-guessing": "disable"}),
    # It finds the byte order only on the systems that it knows.
    "psycopg-c": Recipe([libpq.build], ["-D__linux__"]),
    "psycopg2": Recipe(
        [libpq.build],
        # Releases before 2.9.10 use a name that CPython 3.13 has removed.
        ["-D_PyInterpreterState_Get=PyInterpreterState_Get"],
        # It asks the Python of this machine, and would then truncate the offsets in large objects to 32 bits.
        edits={"setup.py": {"def is_py_64():": "{anchor}\n    return False"}},
    ),
}


class Build:
    """The build of one package. Use it only under the lock of the recipe."""

    def __init__(self, backends: Backends, tools: Toolchain, name: str) -> None:
        self.backends = backends
        self.tools = tools
        self.recipe = RECIPES.get(name, Recipe())
        self.libraries = [library(tools) for library in self.recipe.libraries]
        self.directory = emptied(backends.directory / "build")
        self.python = self.directory / "environment/bin/python"
        self.log = backends.directory / f"{name}.log"
        self.variables = self._variables()
        tools.shop.run(os.path.realpath(sys.executable), "-I", "-m", "venv", "--without-pip", self.directory / "environment")

    def _variables(self) -> dict[str, str]:
        zig, rust, work = self.tools.zig, self.tools.rust, self.tools.shop.work
        headers = [f"-I{path}" for path in [self.tools.headers, *(library / "include" for library in self.libraries)]]
        search = [f"-L{library}/lib" for library in self.libraries]
        settings = {
            "work": str(work),
            "compiler": [str(zig.cc), *C_FLAGS, *FLAGS, *(f"-D{name}=1" for name in FEATURES), *self.recipe.flags, *headers],
            "linker": [str(self.backends.linker), "--gc-sections", *search],
            "libraries": [*self.tools.system(), str(rust.builtins())],
        }
        write_if_changed(self.directory / "compiler.json", json.dumps(settings))
        compiler = self.directory / "wasi-cc"
        command = shlex.join(map(str, [self.python, "-I", "-S", HERE / "compiler.py", self.directory / "compiler.json"]))
        write_if_changed(compiler, f'#!/bin/sh\nexec {command} "$@"\n')
        compiler.chmod(0o755)
        programs = [self.python.parent, *(library / "bin" for library in self.libraries), *rust.sysroot.glob("lib/rustlib/*/bin")]
        quoted = shlex.quote(str(compiler))
        return {
            **{"CC": quoted, "CXX": quoted, "LDSHARED": f"{quoted} -shared", "LDCXXSHARED": f"{quoted} -shared"},
            **{"AR": shlex.quote(str(zig.ar)), "RANLIB": shlex.quote(str(zig.ranlib)), "CFLAGS": "-DNDEBUG"},
            # Setup scripts look for libraries in these directories.
            "CPATH": os.pathsep.join(str(library / "include") for library in self.libraries),
            "LIBRARY_PATH": os.pathsep.join(str(library / "lib") for library in self.libraries),
            "PKG_CONFIG": "false",
            "PATH": os.pathsep.join([*map(str, programs), *os.get_exec_path()]),
            "TMPDIR": str(emptied(self.directory / "temporary")),
        }

    def enable_rust(self) -> None:
        """Call it after the crates are downloaded. Build scripts and macros run on this machine, so `CC` is not their compiler."""
        host = {"HOST_CC": "cc", "HOST_CXX": "c++", "HOST_AR": "ar", "HOST_RANLIB": "ranlib", "CARGO_TERM_COLOR": "never"}
        self.variables = {**self.backends.variables(Libraries(self.tools.zig)), **self.variables, **host}

    def install(self, requirements: Sequence[str]) -> None:
        """As in pip, the package decides on the versions. They run on this machine, so they are not cross-compiled."""
        if requirements:
            pip: list[Argument] = ["-I", "-m", "pip", "--python", self.python, "--disable-pip-version-check", "--no-input", "--quiet"]
            self.tools.shop.run(self.backends.python, *pip, "install", "--no-compile", "--", *requirements, downloads=True)

    def requirements(self, source: Path, question: str) -> list[str]:
        """`question` is `declared` for those in pyproject.toml, or `additional` for those that the backend then asks for."""
        answer = self.directory / "requirements.json"
        self._run(self.backends.python if question == "declared" else self.python, source, question, answer)
        found: list[str] = json.loads(answer.read_bytes())
        return found

    def wheel(self, source: Path) -> Path:
        self._run(self.python, source, "wheel", emptied(self.directory / "wheel"))
        return next(self.directory.glob("wheel/*.whl"))

    def _run(self, python: Path, source: Path, action: str, output: Path) -> None:
        hook: list[Argument] = [python, "-I", "-u", HERE / "hook.py", action, output, json.dumps(self.recipe.settings)]
        try:
            self.tools.shop.run("sh", "-c", 'exec "$@" > "$0" 2>&1', self.log, *hook, directory=source, variables=self.variables)
        except BuildError:
            raise BuildError(f"{first_error(self.log.read_text('utf-8', 'replace'))} (the output is in {self.log})") from None

    def copy_libraries(self, result: Path) -> None:
        """Adds the shared libraries and the licenses of the libraries."""
        self.tools.zig.write_libc_license(result / "licenses")
        for directory in (library / part for library in self.libraries for part in ("licenses", "modules")):
            if directory.is_dir():
                shutil.copytree(directory, result / directory.name, dirs_exist_ok=True)


def uses_rust(requirements: Sequence[str]) -> bool:
    return any(RUST_BACKEND.match(requirement.strip()) for requirement in requirements)


def first_error(output: str) -> str:
    """The first error of a compiler. Without such an error, the last words of the backend."""
    if found := COMPILER_ERROR.search(output):
        return " ".join(found[0].split())
    if found := RUST_ERROR.search(output):
        return f"{found[2]}: {found[1]}"
    if found := RUST_PANIC.search(output):
        return f"{found[1]}: {found[2]}"
    lines: list[str] = OTHER_ERROR.findall(output) or output.strip().splitlines() or ["the build backend failed without a message"]
    return lines[-1].strip()
