"""The work directory of the build: compilers, downloads, and steps that run only when their inputs have changed."""

import hashlib
import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

HERE = Path(__file__).resolve().parent
WORK = Path(sys.argv[1]).resolve()
TOOLS = WORK / "tools"
DEBIAN = WORK / "debian"
PYTHON_HEADERS = WORK / "python-headers"

# The headers must be those of the CPython in componentize-py, since `_ssl` uses internal ones.
CONDA_PACKAGES = ["clang-22=22.1.5", "lld=22.1.6", "llvm-tools-22=22.1.6", "python=3.14.0", "pip", "rust=1.96.0", "rust-src=1.96.0"]

# Only the headers of the C library are used: the library itself is the one in componentize-py.
DEBIAN_PACKAGES = ["wasi-libc=0.0~git20260423.161b319-2", "libclang-rt-22-dev-wasm32=1:22.1.8-3"]
DEBIAN_SUITES = {"deb": "sid", "deb-src": "trixie"}

CLANG = TOOLS / "bin/clang-22"
ARCHIVER = TOOLS / "bin/llvm-ar-22"
C_FLAGS = [
    "--target=wasm32-wasip2",
    "-nostdlibinc",
    f"-isystem{DEBIAN}/usr/include/wasm32-wasip2",
    "-fPIC",
    "-DNDEBUG",
    "-D_WASI_EMULATED_GETPID",
    "-D_WASI_EMULATED_MMAN",
    "-D_WASI_EMULATED_PROCESS_CLOCKS",
    "-D_WASI_EMULATED_SIGNAL",
    f"-ffile-prefix-map={WORK}/=",
    f"-ffile-prefix-map={HERE}/=",
]

Argument = str | Path


def run(*command: Argument, directory: Path = WORK, variables: Mapping[str, str] | None = None) -> None:
    subprocess.run(command, cwd=directory, env={**os.environ, **(variables or {})}, check=True)


def output(*command: Argument) -> str:
    return subprocess.run(command, cwd=WORK, check=True, stdout=subprocess.PIPE, text=True).stdout


def step(name: str, inputs: Sequence[Argument], action: Callable[[], object]) -> None:
    """Runs `action` unless it has succeeded with the same inputs. A path stands for the content of its file."""
    digest = hashlib.sha256()
    for one in inputs:
        digest.update(one.read_bytes() if isinstance(one, Path) else one.encode())
    stamp = WORK / "stamps" / name
    if stamp.is_file() and stamp.read_text() == digest.hexdigest():
        return
    print(f"python modules: {name}", file=sys.stderr, flush=True)
    stamp.parent.mkdir(parents=True, exist_ok=True)
    stamp.unlink(missing_ok=True)
    action()
    stamp.write_text(digest.hexdigest())


def emptied(directory: Path) -> Path:
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    return directory


def unpack(archive: Path, directory: Path, patches: Sequence[Path]) -> None:
    run("tar", "--extract", "--touch", "--strip-components=1", "--file", archive, directory=emptied(directory))
    for patch in patches:
        run("patch", "--quiet", "--strip=1", "--input", patch, directory=directory)


def install_tools() -> None:
    step("tools", CONDA_PACKAGES, install_compilers)
    step("c-library", DEBIAN_PACKAGES, install_c_library)
    step("python-headers", [*CONDA_PACKAGES, HERE / "include/pyconfig.h"], install_python_headers)


def install_compilers() -> None:
    verb = "install" if TOOLS.is_dir() else "create"
    run("micromamba", verb, "--yes", "--prefix", TOOLS, "--channel", "conda-forge", *CONDA_PACKAGES)


def install_c_library() -> None:
    downloads = emptied(WORK / "downloads/c-library")
    apt("download", *DEBIAN_PACKAGES, directory=downloads)
    emptied(DEBIAN)
    for package in downloads.iterdir():
        run("dpkg-deb", "--extract", package, DEBIAN)


def install_python_headers() -> None:
    shutil.copytree(TOOLS / "include/python3.14", emptied(PYTHON_HEADERS), dirs_exist_ok=True)
    shutil.copy(HERE / "include/pyconfig.h", PYTHON_HEADERS)


def apt(*arguments: str, directory: Path) -> None:
    """Runs a private apt on the machine's mirror of Debian. It changes nothing of the machine's own."""
    home = WORK / "apt"
    for part in ["lists/partial", "cache/archives/partial", "empty"]:
        (home / part).mkdir(parents=True, exist_ok=True)
    mirrors = output("apt-get", "indextargets", "--no-release-info", "--format", "$(REPO_URI)").split()
    mirror = next((one for one in mirrors if one.endswith("/debian/")), None)
    if mirror is None:
        sys.exit("the apt sources of this machine name no mirror of Debian")
    keyring = "[signed-by=/usr/share/keyrings/debian-archive-keyring.gpg]"
    (home / "sources.list").write_text("".join(f"{kind} {keyring} {mirror} {suite} main\n" for kind, suite in DEBIAN_SUITES.items()))
    (home / "status").touch()
    (home / "apt.conf").write_text(f"""
        #clear APT::Update::Post-Invoke;
        #clear APT::Update::Post-Invoke-Success;
        #clear Acquire::IndexTargets::deb::DEP-11;
        Dir::Etc::SourceList "{home}/sources.list";
        Dir::Etc::SourceParts "{home}/empty";
        Dir::State::Lists "{home}/lists";
        Dir::State::Status "{home}/status";
        Dir::Cache "{home}/cache";
        Acquire::Languages "none";
        APT::Sandbox::User "root";
    """)
    for command in [("update",), arguments]:
        run("apt-get", "--quiet", "--config-file", home / "apt.conf", *command, directory=directory)
