"""The extension modules of packages that are written in Rust, as static libraries of position-independent code."""

import json
import os
from dataclasses import dataclass
from pathlib import Path

import openssl
from workshop import ARCHIVER, C_FLAGS, CLANG, HERE, TOOLS, WORK, emptied, output, run, step, unpack


@dataclass(frozen=True)
class Package:
    name: str
    version: str
    module: str
    # The name of the crate's library.
    library: str
    manifest: str = "Cargo.toml"

    @property
    def directory(self) -> Path:
        return WORK / "packages" / self.name

    @property
    def archive(self) -> Path:
        return WORK / "cargo" / TARGET / "release" / f"lib{self.library}.a"


ALL = [
    # The version that pydantic 2.14.4 requires.
    Package("pydantic-core", "2.50.5", "pydantic_core._pydantic_core", "_pydantic_core"),
    Package("cryptography", "51.0.1", "cryptography.hazmat.bindings._rust", "cryptography_rust", "src/rust/Cargo.toml"),
    Package("bcrypt", "5.1.0", "bcrypt._bcrypt", "bcrypt_rust", "src/_bcrypt/Cargo.toml"),
    Package("jiter", "0.21.0", "jiter.jiter", "jiter_python", "crates/jiter-python/Cargo.toml"),
    Package("rpds-py", "2026.9.1", "rpds.rpds", "rpds"),
]

# Its standard library needs only the C library and the adapter of componentize-py, so no module adds an import to the world.
TARGET = "wasm32-wasip1"

CARGO = TOOLS / "bin/cargo"
PYO3_CONFIGURATION = """\
implementation=CPython
version=3.14
shared=true
abi3=false
pointer_width=32
suppress_build_script_link_lines=true
"""


def build(package: Package) -> None:
    patches = sorted(HERE.glob(f"patches/{package.name}.patch"))
    downloads = WORK / "downloads" / package.name
    step(f"{package.name}-download", [package.version], lambda: download(package, downloads))
    step(f"{package.name}-source", [package.version, *patches], lambda: unpack(next(downloads.iterdir()), package.directory, patches))
    step("pyo3", [PYO3_CONFIGURATION], lambda: (WORK / "pyo3.txt").write_text(PYO3_CONFIGURATION))
    options = ["--release", "--locked", "--lib", "--crate-type=staticlib", f"--target={TARGET}", "-Zbuild-std=std,panic_abort"]
    run(CARGO, "rustc", "--manifest-path", package.manifest, *options, directory=package.directory, variables=variables(package))


def download(package: Package, directory: Path) -> None:
    requirement = f"{package.name}=={package.version}"
    options = ["--quiet", "--no-deps", "--no-binary", package.name]
    run(TOOLS / "bin/python", "-m", "pip", "download", *options, requirement, directory=emptied(directory))


def licenses(package: Package) -> str:
    """The license texts of the package and of the crates that it depends on, each text once."""
    manifest = package.directory / package.manifest
    metadata = output(CARGO, "metadata", "--locked", "--format-version=1", f"--filter-platform={TARGET}", "--manifest-path", manifest)
    owners = {package.name: package.directory}
    for crate in json.loads(metadata)["packages"]:
        if crate["source"]:
            owners[f"{crate['name']} {crate['version']} ({crate['license']})"] = Path(crate["manifest_path"]).parent
    texts: dict[str, list[str]] = {}
    for owner, directory in owners.items():
        files = [path for path in sorted(directory.glob("LICEN[CS]E*")) if path.is_file()]
        for text in [path.read_text(encoding="utf-8") for path in files] or ["The crate has no license file.\n"]:
            texts.setdefault(text, []).append(owner)
    return "\n".join("".join(f"== {owner}\n" for owner in names) + "\n" + text for text, names in texts.items())


def variables(package: Package) -> dict[str, str]:
    """The compiler gets the same flags for all packages, so that what they share is compiled once."""
    registry = Path(os.environ.get("CARGO_HOME", Path.home() / ".cargo")) / "registry/src"
    prefixes = [WORK, TOOLS / "lib/rustlib/src", *sorted(registry.iterdir())]
    flags = ["-Crelocation-model=pic", *(f"--remap-path-prefix={prefix}/=" for prefix in prefixes)]
    return {
        "RUSTC": str(TOOLS / "bin/rustc"),
        # The standard library is built from its source, which is an unstable feature.
        "RUSTC_BOOTSTRAP": "1",
        "CARGO_ENCODED_RUSTFLAGS": "\x1f".join(flags),
        "CARGO_TARGET_DIR": str(WORK / "cargo"),
        "CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_LINKER": "cc",
        "CARGO_PROFILE_RELEASE_CODEGEN_UNITS": "1",
        "CARGO_PROFILE_RELEASE_DEBUG": "false",
        "CARGO_PROFILE_RELEASE_LTO": "off",
        "CARGO_PROFILE_RELEASE_OPT_LEVEL": "s",
        "CARGO_PROFILE_RELEASE_PANIC": "abort",
        "CARGO_PROFILE_RELEASE_STRIP": "true",
        "PYO3_BUILD_EXTENSION_MODULE": "1",
        "PYO3_CONFIG_FILE": str(WORK / "pyo3.txt"),
        "AR_wasm32_wasip1": str(ARCHIVER),
        "CC_wasm32_wasip1": str(CLANG),
        "CFLAGS_wasm32_wasip1": " ".join(C_FLAGS),
        "OPENSSL_INCLUDE_DIR": str(openssl.DIRECTORY / "include"),
        "OPENSSL_LIB_DIR": str(openssl.DIRECTORY),
        # Nothing is linked here: OpenSSL is a shared library of its own.
        "OPENSSL_LIBS": "",
        "OPENSSL_STATIC": "0",
        "CRYPTOGRAPHY_BUILD_OPENSSL_NO_LEGACY": "1",
        "CRYPTOGRAPHY_PACKAGE_VERSION": package.version,
    }
