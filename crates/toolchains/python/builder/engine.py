"""Links engines, which are CPython with the glue and the compiled modules, and runs the base engine to compile sources."""

import fcntl
import functools
import hashlib
import io
import json
import os
import shutil
import subprocess
import sys
import sysconfig
import tempfile
import zipfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import exceptions
import preloading
from component import without_code
from errors import BuildError
from leaks import without_leaks
from local_time import with_time_zones
from recursion import with_measured_recursions

TOOLS = Path(__file__).parent.parent
PROGRAMS = Path(sys.executable).parent
ENGINES = TOOLS / "engines"
MACHINE_CODE = TOOLS / "engine.cwasm"
STANDARD_LIBRARY = TOOLS / "python.layer"

# Parts of the standard library for terminals, windows and installers.
UNUSED = ("config-3", "ensurepip/", "idlelib/", "pydoc_data/", "site-packages/", "tkinter/", "turtle", "venv/")


@functools.cache
def base() -> Path:
    """The engine without native packages. All engines share its standard library and its bytecode."""
    return linked([])


@functools.cache
def facts(engine: Path | None = None) -> dict[str, Any]:
    """What an engine has reported about itself. The default is the base engine."""
    found: dict[str, Any] = json.loads(((engine or base()) / "report/engine.json").read_text())
    return found


def modules_of(packages: Sequence[Path]) -> dict[str, bytes]:
    """The shared libraries, by their path among the inputs of the linker."""
    results = [("base", Path(os.environ["SHOAL_PYTHON_BASE"])), *(("packages", package) for package in packages)]
    return {
        f"{group}/{path.relative_to(result / 'modules')}": path.read_bytes()
        for group, result in results
        for path in sorted(result.glob("modules/**/*.so"))
    }


def linked(packages: Sequence[Path]) -> Path:
    """Returns a directory whose `engine.wasm` has exactly these native packages. It is linked once, and appears by a rename."""
    modules = modules_of(packages)
    digests = sorted((name, hashlib.sha256(content).hexdigest()) for name, content in modules.items())
    engine = ENGINES / hashlib.sha256(repr(digests).encode()).hexdigest()[:16]
    if engine.is_dir():
        return engine
    ENGINES.mkdir(exist_ok=True)
    with engine.with_suffix(".lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            print("waiting for another build that links the same engine", file=sys.stderr)
            fcntl.flock(lock, fcntl.LOCK_EX)
        if not engine.is_dir():
            if packages:
                names = ", ".join(package.name for package in packages)
                print(f"linking the engine with {names}, once; it takes about a minute", file=sys.stderr)
            partial = engine.with_suffix(".partial")
            shutil.rmtree(partial, ignore_errors=True)
            (partial / "report").mkdir(parents=True)
            link(modules, partial, lock.fileno())
            if packages:
                (partial / "report/python.zip").unlink(missing_ok=True)
            partial.rename(engine)
    return engine


def link(modules: dict[str, bytes], engine: Path, lock: int) -> None:
    """The linker inherits `lock`, so it excludes the next build even if it outlives this process."""
    inputs = engine / "inputs"
    # A copy, because the engine writes bytecode beside its sources.
    shutil.copytree(TOOLS / "sandbox", inputs / "sandbox")
    (inputs / "packages").mkdir()
    for name, content in modules.items():
        (inputs / name).parent.mkdir(parents=True, exist_ok=True)
        (inputs / name).write_bytes(exceptions.hidden(content))
    # componentize-py would add the packages of whichever environment is active.
    (inputs / "empty/lib/python3.14/site-packages").mkdir(parents=True)
    environment = os.environ | {"VIRTUAL_ENV": str(inputs / "empty")}
    paths = [word for name in ("inputs/sandbox", "inputs/base", "inputs/packages", "report") for word in ("--python-path", name)]
    world = ["--wit-path", str(TOOLS / "wit"), "--world", "engine"]
    command = [str(PROGRAMS / "componentize-py"), "--quiet", *world, "componentize", "shoal_engine", *paths, "--output", "engine.wasm"]
    if subprocess.run(command, cwd=engine, env=environment, pass_fds=[lock], check=False).returncode:
        raise BuildError("the engine for Python cannot be linked")
    shutil.rmtree(inputs)
    output, reported = engine / "engine.wasm", facts(engine)
    complete = without_leaks(with_measured_recursions(exceptions.restored(output.read_bytes(), modules.values())))
    complete = with_time_zones(complete, reported["timeZonePointer"])
    output.write_bytes(preloading.rewrite(complete, reported["pidAddress"], reported["returnArea"]))


def standard_library() -> dict[str, bytes]:
    """With the time zones and the authorities, which CPython takes from the operating system."""
    stubs = [name.replace(".", "/") + end for name in facts()["stubs"] for end in (".py", "/")]
    with zipfile.ZipFile(base() / "report/python.zip") as sources:
        files = {name: sources.read(name) for name in sources.namelist() if not name.startswith((*UNUSED, *stubs))}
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
        unused = [content for name, content in modules_of([]).items() if not name.startswith("base/_shoal.")]
        component = Component(machine, without_code((base() / "engine.wasm").read_bytes(), unused))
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
