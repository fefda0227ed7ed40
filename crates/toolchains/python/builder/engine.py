"""Builds the engine, CPython with the glue and the compiled modules, and runs it to compile sources."""

import functools
import io
import json
import os
import shutil
import subprocess
import sys
import sysconfig
import tarfile
import tempfile
import zipfile
from pathlib import Path
from typing import Any

from component import without_code
from errors import BuildError

TOOLS = Path(__file__).parent.parent
PROGRAMS = Path(sys.executable).parent
NATIVE = TOOLS / "native"
COMPONENT = TOOLS / "engine.wasm"
MACHINE_CODE = TOOLS / "engine.cwasm"
STANDARD_LIBRARY = TOOLS / "python.layer"

# Parts of the standard library for terminals, windows and installers.
UNUSED = ("config-3", "curses/", "ensurepip/", "idlelib/", "pydoc_data/", "site-packages/", "tkinter/", "turtle", "venv/")


@functools.cache
def facts() -> dict[str, Any]:
    """What the engine has reported about itself."""
    found: dict[str, Any] = json.loads((TOOLS / "report/engine.json").read_text())
    return found


def build() -> None:
    with tarfile.open(TOOLS / "modules.tar.gz") as modules:
        for member in modules:
            if content := modules.extractfile(member):
                (NATIVE / member.name).parent.mkdir(parents=True, exist_ok=True)
                (NATIVE / member.name).write_bytes(content.read())
    (TOOLS / "report").mkdir(exist_ok=True)
    paths = [word for name in ("sandbox", "native", "report") for word in ("--python-path", name)]
    command = [str(PROGRAMS / "componentize-py"), "--quiet", "--wit-path", "wit", "--world", "engine", "componentize", "shoal_engine"]
    # componentize-py would add the packages of whichever environment is active.
    with tempfile.TemporaryDirectory() as empty:
        Path(empty, "lib/python3.14/site-packages").mkdir(parents=True)
        environment = os.environ | {"VIRTUAL_ENV": empty}
        if subprocess.run([*command, *paths, "--output", str(COMPONENT)], cwd=TOOLS, env=environment, check=False).returncode:
            raise BuildError("the engine for Python cannot be built")
    MACHINE_CODE.unlink(missing_ok=True)


def standard_library() -> dict[str, bytes]:
    """With the time zones and the authorities, which CPython takes from the operating system."""
    with zipfile.ZipFile(TOOLS / "report/python.zip") as sources:
        files = {name: sources.read(name) for name in sources.namelist() if not name.startswith(UNUSED)}
    installed = Path(sysconfig.get_path("purelib"))
    zones = installed / "tzdata/zoneinfo"
    files |= {
        f"zones/{path.relative_to(zones)}": path.read_bytes() for path in zones.rglob("*") if path.is_file() and ".py" not in path.name
    }
    return files | {"cacert.pem": (installed / "certifi/cacert.pem").read_bytes()}


def compile_all(sources: dict[str, bytes]) -> list[tuple[dict[str, Any], bytes]]:
    """For each source what `shoal_sandbox.compiler` has found, and its bytecode."""
    with tempfile.TemporaryDirectory() as directory:
        with Path(directory, "sources").open("wb") as file:
            file.writelines(json.dumps([path, len(text)]).encode() + b"\n" + text for path, text in sources.items())
        run(directory)
        results = io.BytesIO(Path(directory, "results").read_bytes())
    return [(found, results.read(length)) for found, length in map(json.loads, iter(results.readline, b""))]


def run(directory: str) -> None:
    # Loading it takes longer than a build that compiles nothing.
    import wasmtime
    from wasmtime.component import Component, Linker

    machine = wasmtime.Engine()
    try:
        component = Component.deserialize_file(machine, str(MACHINE_CODE))
    except wasmtime.WasmtimeError:
        # It is missing, or was compiled for another processor.
        unused = [path.read_bytes() for path in NATIVE.rglob("*.so") if not path.name.startswith("_shoal.")]
        component = Component(machine, without_code(COMPONENT.read_bytes(), unused))
        with tempfile.NamedTemporaryFile(dir=TOOLS, delete=False) as aside:
            aside.write(component.serialize())
        shutil.move(aside.name, MACHINE_CODE)
    linker, store, system = Linker(machine), wasmtime.Store(machine), wasmtime.WasiConfig()
    linker.add_wasip2()
    linker.add_wasi_http()
    system.inherit_stderr()
    system.preopen_dir(directory, "/modules")
    store.set_wasi(system)
    instance = linker.instantiate(store, component)
    export = component.get_export_index("run", component.get_export_index("wasi:cli/run@0.2.12"))
    function = instance.get_func(store, export) if export else None
    if not function:
        raise BuildError(f"the engine for Python is damaged; delete {TOOLS}")
    function(store)
