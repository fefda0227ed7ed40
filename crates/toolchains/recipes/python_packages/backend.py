"""Runs the build backend of a package in an environment that cross-compiles for the CPython of componentize-py."""

import os
import shlex
import sys
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from ..python_base.libraries import C_FLAGS, SUFFIX
from ..workshop import TARGET, Argument, Rust, Workshop, Zig, write_if_changed

HERE = Path(__file__).parent
BACKENDS = HERE / "backends.txt"
LINKER = HERE / "linker.py"
MEGABYTES = 24 if sys.platform == "darwin" else 15

PYO3_CONFIGURATION = f"""\
implementation=CPython
version=3.14
shared=true
abi3=false
pointer_width=32
suppress_build_script_link_lines=true
ext_suffix={SUFFIX}
"""

RUST_FLAGS = ["-Crelocation-model=pic"]

# All packages get the same settings, so that the crates that they share are compiled once.
SETTINGS = {
    "CARGO_BUILD_TARGET": TARGET,
    # Nodes compile the module again, which takes time in proportion to its size.
    "CARGO_PROFILE_RELEASE_OPT_LEVEL": "s",
    "CARGO_PROFILE_RELEASE_CODEGEN_UNITS": "1",
    "CARGO_PROFILE_RELEASE_DEBUG": "false",
    "CARGO_PROFILE_RELEASE_LTO": "off",
    "CARGO_PROFILE_RELEASE_PANIC": "abort",
    "CARGO_PROFILE_RELEASE_STRIP": "true",
    # A package often declares a newer Rust than it needs.
    "MATURIN_PEP517_ARGS": "--ignore-rust-version",
    "PYO3_BUILD_EXTENSION_MODULE": "1",
    "SETUPTOOLS_RUST_CARGO_PROFILE": "release",
}


@dataclass(frozen=True)
class Libraries:
    """The C libraries that a package links. Paths in `variables` must be named after their content, as `Workshop.directory` does."""

    compiler: Zig | None = None
    variables: Mapping[str, str] = field(default_factory=dict)
    licenses: Mapping[str, Path] = field(default_factory=dict)


class Backends:
    """A virtual environment with the pinned backends. Use it only under the lock of the recipe."""

    def __init__(self, shop: Workshop, rust: Rust) -> None:
        self.shop = shop
        self.rust = rust
        self.directory = shop.work / "python-packages"
        inputs: list[Argument] = [BACKENDS, os.path.realpath(sys.executable), sys.version]
        home = shop.directory("build-backends", inputs, lambda to: install(shop, to))
        self.python = home / "bin/python"
        self._programs = site_packages(home) / "bin"
        # Cargo compiles everything again if one of these paths changes.
        self._pyo3 = self.directory / "pyo3.txt"
        self.linker = self.directory / "linker"
        write_if_changed(self._pyo3, PYO3_CONFIGURATION)
        write_if_changed(self.linker, f'#!/bin/sh\nexec {shlex.join([str(self.python), "-I", str(LINKER)])} "$@"\n')
        self.linker.chmod(0o755)

    def variables(self, libraries: Libraries) -> dict[str, str]:
        return {
            **self.rust.variables(libraries.compiler, self.directory / "target", RUST_FLAGS, C_FLAGS),
            **SETTINGS,
            **libraries.variables,
            "CARGO_TARGET_WASM32_WASIP2_LINKER": str(self.linker),
            "PATH": os.pathsep.join([str(self._programs), *os.get_exec_path()]),
            "PYO3_CONFIG_FILE": str(self._pyo3),
        }

    def wheel(self, source: Path, libraries: Libraries) -> Path:
        """Builds the wheel of a freshly unpacked source tree, unless the same tree has been built with the same tools and settings."""

        def build(directory: Path) -> None:
            self.shop.run(self.python, "-I", HERE / "hook.py", "wheel", directory, directory=source, variables=self.variables(libraries))

        settings = [f"{name}={value}" for name, value in sorted({**SETTINGS, **libraries.variables}.items())]
        c_compiler = [libraries.compiler.identity, *C_FLAGS] if libraries.compiler else []
        inputs: list[Argument] = [source, BACKENDS, LINKER, PYO3_CONFIGURATION, self.rust.version, *RUST_FLAGS, *settings, *c_compiler]
        return next(self.shop.directory(f"{source.name}-wheel", inputs, build).glob("*.whl"))


def install(shop: Workshop, home: Path) -> None:
    shop.run(os.path.realpath(sys.executable), "-I", "-m", "venv", "--without-pip", home)
    options = ["--quiet", "--no-compile", "--no-deps", "--no-user", "--only-binary=:all:", "--require-hashes"]
    shop.pip("install", *options, "--requirement", BACKENDS, "--target", site_packages(home))


def site_packages(home: Path) -> Path:
    return next(home.glob("lib/*/site-packages"))
