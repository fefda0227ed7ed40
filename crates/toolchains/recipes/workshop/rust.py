"""The user's Rust toolchain, sources from crates, and the licenses of a cargo project."""

import json
import os
import re
import shlex
import shutil
from collections.abc import Mapping, Sequence
from pathlib import Path

from .files import emptied
from .report import INSTALL_RUST, BuildError, require, say
from .steps import Argument, Workshop, wrong_checksum
from .zig import Zig

TARGET = "wasm32-wasip2"
MINIMUM_VERSION = (1, 100)
TARGET_MEGABYTES = 25

LICENSE_FILE = re.compile(r"(licen[cs]e|copying|copyright|notice|unlicense)(?!.*\.(rs|py)$)", re.IGNORECASE)


class Rust:
    """Creating it checks the toolchain and downloads nothing."""

    def __init__(self, shop: Workshop) -> None:
        require("cargo", "rustc")
        self.shop = shop
        facts = dict(line.split(": ", 1) for line in shop.run("rustc", "-vV").splitlines() if ": " in line)
        # An input for the steps that use the compiler.
        self.version = facts["release"]
        if tuple(int(part) for part in self.version.split(".")[:2]) < MINIMUM_VERSION:
            minimum = ".".join(map(str, MINIMUM_VERSION))
            raise BuildError(f"Rust {minimum} or later is required, and this is Rust {self.version}", "Run `rustup update`.")
        self.sysroot = Path(shop.run("rustc", "--print", "sysroot").strip())
        self.libraries = self.sysroot / "lib/rustlib" / TARGET / "lib"
        self._linker = self.sysroot / "lib/rustlib" / facts["host"] / "bin/rust-lld"
        if not self._has_target() and shutil.which("rustup") is None:
            raise self._missing_target()

    def _has_target(self) -> bool:
        return any(self.libraries.glob("libstd-*.rlib"))

    def _missing_target(self) -> BuildError:
        return BuildError(f"the Rust in {self.sysroot} lacks the target {TARGET}, and rustup does not manage it", INSTALL_RUST)

    def megabytes(self) -> int:
        """The size of the download that `install_target` still needs."""
        return 0 if self._has_target() else TARGET_MEGABYTES

    def install_target(self) -> None:
        with self.shop.lock("rust-target"):
            if not self._has_target():
                say(f"  rustup target add {TARGET}")
                self.shop.run("rustup", "target", "add", TARGET, downloads=True)
            if not self._has_target():
                raise self._missing_target()

    def builtins(self) -> Path:
        """The archive of compiler builtins, which C code needs too."""
        return next(self.libraries.glob("libcompiler_builtins-*.rlib"))

    def link(self, *options: Argument, directory: Path | None = None) -> None:
        """Runs wasm-ld."""
        if self._linker.is_file():
            variables = {"DYLD_FALLBACK_LIBRARY_PATH": str(self.sysroot / "lib")}
            self.shop.run(self._linker, "-flavor", "wasm", *options, directory=directory, variables=variables)
        else:
            require("wasm-ld")
            self.shop.run("wasm-ld", *options, directory=directory)

    def cargo(self, *options: Argument, directory: Path, variables: Mapping[str, str] | None = None, downloads: bool = False) -> str:
        # A toolchain file in downloaded sources must not select another compiler.
        fixed = {"RUSTUP_TOOLCHAIN": str(self.sysroot), "CARGO_TERM_COLOR": "never"}
        return self.shop.run("cargo", *options, directory=directory, variables={**fixed, **(variables or {})}, downloads=downloads)

    def fetch(self, manifest: Path) -> None:
        """Downloads the locked dependencies of a project."""
        self.cargo("fetch", "--locked", f"--target={TARGET}", directory=manifest.parent, downloads=True)

    def variables(
        self, zig: Zig | None, target_directory: Path, rust_flags: Sequence[str] = (), c_flags: Sequence[str] = ()
    ) -> dict[str, str]:
        """The environment of a build whose output has no path of this machine. Call `fetch` first, which creates some of the paths."""
        home = Path(os.environ.get("CARGO_HOME") or Path.home() / ".cargo")
        prefixes = [self.shop.work, self.sysroot, *sorted(home.glob("registry/src/*"))]
        variables = {
            "RUSTUP_TOOLCHAIN": str(self.sysroot),
            "CARGO_TARGET_DIR": str(target_directory),
            "CARGO_BUILD_BUILD_DIR": str(target_directory),
            "CARGO_ENCODED_RUSTFLAGS": "\x1f".join([*rust_flags, *(f"--remap-path-prefix={prefix}/=" for prefix in prefixes)]),
        }
        if zig is None:
            return variables
        suffix = TARGET.replace("-", "_")
        return variables | {
            "CC_SHELL_ESCAPED_FLAGS": "1",
            f"AR_{suffix}": str(zig.ar),
            f"CC_{suffix}": str(zig.cc),
            f"CFLAGS_{suffix}": shlex.join([*c_flags, *(f"-ffile-prefix-map={prefix}/=" for prefix in prefixes)]),
        }

    def crate(self, name: str, version: str, checksum: str) -> Path:
        """The source of a published crate, which must not be modified. `checksum` is the value in a Cargo.lock."""

        def download(directory: Path) -> None:
            project = emptied(self.shop.work / "downloads" / name)
            (project / "lib.rs").touch()
            (project / "Cargo.toml").write_text(
                '[workspace]\n[package]\nname = "download"\nedition = "2024"\n[lib]\npath = "lib.rs"\n'
                f'[dependencies]\n{name} = {{ version = "={version}", default-features = false }}\n'
            )
            self.cargo("vendor", "--quiet", "--respect-source-config", directory=project, downloads=True)
            source = project / "vendor" / name
            # Cargo has verified the archive against this value.
            if json.loads((source / ".cargo-checksum.json").read_bytes())["package"] != checksum:
                raise wrong_checksum(f"{name} {version}")
            source.replace(directory)
            shutil.rmtree(project)

        return self.shop.directory(name, [version, checksum], download)

    def write_licenses(self, manifest: Path, licenses: Path, *features: str) -> None:
        """Writes the licenses of a project's crates and of the standard library. `features` are cargo's options that select features."""
        options = ["--locked", "--format-version=1", f"--filter-platform={TARGET}", *features]
        metadata = json.loads(self.cargo("metadata", *options, directory=manifest.parent, downloads=True))
        owners: dict[str, list[str]] = {}
        for crate in sorted(metadata["packages"], key=lambda crate: (crate["name"], crate["version"])):
            if crate["id"] in metadata["workspace_members"]:
                continue
            # Subdirectories have the licenses of bundled code.
            paths = sorted(Path(crate["manifest_path"]).parent.rglob("*"))
            texts = [path.read_text("utf-8", "replace") for path in paths if LICENSE_FILE.match(path.name) and path.is_file()]
            for text in dict.fromkeys(texts or ["The crate has no license file.\n"]):
                owners.setdefault(text, []).append(f"== {crate['name']} {crate['version']} ({crate['license']})\n")
        self.write_library_license(licenses)
        (licenses / "crates.txt").write_text("\n".join("".join(names) + "\n" + text for text, names in owners.items()), "utf-8")

    def write_library_license(self, licenses: Path) -> None:
        """Writes the notices of the standard library, which includes the compiler builtins."""
        licenses.mkdir(exist_ok=True)
        if notices := next(self.sysroot.glob("share/doc/rust*/COPYRIGHT-library.html"), None):
            shutil.copyfile(notices, licenses / "rust.html")
        else:
            (licenses / "rust.txt").write_text(f"The standard library of Rust {self.version} (MIT OR Apache-2.0)\n")
