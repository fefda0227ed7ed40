"""What cryptography needs beyond the cross environment: OpenSSL, and a replacement for cffi."""

import shutil
from pathlib import Path

from ..python_base import openssl
from ..workshop import Workshop, Zig, edit
from .backend import Libraries

NAME = "cryptography"
STAND_IN = Path(__file__).with_name("cffi_stand_in.py")

CREATE_STAND_IN = """{
    let module = pyo3::types::PyModule::new(m.py(), "_openssl")?;
    let source = std::ffi::CString::new(include_str!("cffi_stand_in.py"))?;
    m.py().run(&source, Some(&module.dict()), None)?;
    let versions = ("{version}", super::openssl_version());
    pyo3::types::PyAnyMethods::call_method1(module.as_any(), "describe", versions)?;
    module
}"""


def remove_cffi(source: Path, version: str) -> None:
    edits = {
        "src/rust/Cargo.toml": {"cryptography-cffi = ": "# {anchor}"},
        "src/rust/src/lib.rs": {"cryptography_cffi::create_module(m.py())?": CREATE_STAND_IN.replace("{version}", version)},
    }
    edit(source, edits)
    shutil.copyfile(STAND_IN, source / "src/rust/src" / STAND_IN.name)


def libraries(shop: Workshop) -> Libraries:
    """OpenSSL is linked statically, as in cryptography's own wheels, so that no version depends on the exports of the base modules."""
    directory = openssl.build(shop)
    variables = {
        "OPENSSL_INCLUDE_DIR": str(directory / "include"),
        "OPENSSL_LIB_DIR": str(directory),
        "OPENSSL_STATIC": "1",
        "CRYPTOGRAPHY_BUILD_OPENSSL_NO_LEGACY": "1",
    }
    return Libraries(Zig(shop), variables, {"openssl.txt": directory / "LICENSE.txt"})
