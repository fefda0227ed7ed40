"""Makes PyO3 before 0.27 compile. It calls `std::os::wasi`, which is unstable on wasm32-wasip2."""

import json
from pathlib import Path

from ..workshop import TARGET, Rust, edit, synchronize

FILE = "src/conversions/std/osstr.rs"
UNSTABLE = "std::os::wasi::ffi::OsStrExt"
COPY = "patched-pyo3"

# On WASI, any bytes are a valid `OsStr`.
REPLACEMENTS = {
    f"{UNSTABLE}::as_bytes": "std::ffi::OsStr::as_encoded_bytes",
    f"{UNSTABLE}::from_bytes": "(|bytes| unsafe { std::ffi::OsStr::from_encoded_bytes_unchecked(bytes) })",
}


def locate(rust: Rust, manifest: Path) -> list[Path]:
    """The directories of PyO3 among the crates of a project."""
    metadata = rust.cargo("metadata", "--format-version=1", f"--filter-platform={TARGET}", directory=manifest.parent, downloads=True)
    return [Path(crate["manifest_path"]).parent for crate in json.loads(metadata)["packages"] if crate["name"] == "pyo3"]


def patch(crate: Path, manifest: Path) -> None:
    """If this PyO3 needs it, makes the project use an edited copy."""
    if (crate / FILE).is_file() and f"{UNSTABLE}::" in (crate / FILE).read_text("utf-8"):
        synchronize(crate, manifest.with_name(COPY))
        edit(manifest.with_name(COPY), {FILE: REPLACEMENTS})
        with manifest.open("a", encoding="utf-8") as file:
            file.write(f'\n[patch.crates-io.pyo3]\npath = "{COPY}"\n')
