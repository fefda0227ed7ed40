"""The work directory: locks, commands, steps that run only when their inputs have changed, and atomic results."""

import argparse
import fcntl
import hashlib
import importlib.util
import os
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

from .files import emptied, files_in, move_into_place
from .report import GO_ONLINE, BuildError, say

Argument = str | Path

PROGRESS_SECONDS = 30
ERROR_LINES = 40

# The caller's settings for its own builds. Settings of mirrors, proxies, certificates and parallelism are kept.
IGNORED_VARIABLES = re.compile(
    r"CARGO(_(BUILD_(?!JOBS)|CFG_|ENCODED_|FEATURE_|INCREMENTAL|MAKEFLAGS|MANIFEST_|PKG_|PROFILE_|TARGET_|UNSTABLE_).*)?"
    r"|RUSTC(_.*)?|RUSTFLAGS|CLIPPY_.*|OUT_DIR"
    r"|(TARGET_)?(AR|ARFLAGS|CC|CFLAGS|CPPFLAGS|CXX|CXXFLAGS|LDFLAGS|LDLIBS|RANLIB)(_wasm32.*)?"
    r"|CPATH|C_INCLUDE_PATH|CROSS_COMPILE|MAKEFLAGS|MFLAGS"
    r"|OPENSSL_(DIR|INCLUDE_DIR|LIB.*|STATIC)|PYO3_.*|PYTHON(HOME|PATH)|WASI_.*|ZIG_.*|PIP_(PREFIX|REQUIRE_VIRTUALENV|TARGET|USER)"
)

# Empty values also override cargo's configuration files. The daemon of a compiler cache would inherit the locks and keep them.
NO_WRAPPERS = {"RUSTC_WRAPPER": "", "RUSTC_WORKSPACE_WRAPPER": ""}


def arguments(description: str | None) -> argparse.ArgumentParser:
    """A parser with the options that every recipe has."""

    def absolute(text: str) -> Path:
        return Path(text).resolve()

    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("--work", type=absolute, required=True, help="the directory for compilers, sources and intermediate files")
    parser.add_argument("--to", type=absolute, required=True, help="the directory for the result")
    return parser


def digest(inputs: Sequence[Argument]) -> str:
    """A path stands for the content of its file or directory, not for its location."""
    total = hashlib.sha256()
    for item in inputs:
        if isinstance(item, str):
            content = item.encode()
        elif item.is_dir():
            content = "".join(digest([str(name), item / name]) for name in files_in(item)).encode()
        else:
            content = item.read_bytes()
        total.update(hashlib.sha256(content).digest())
    return total.hexdigest()


class Workshop:
    """A work directory, which all recipes and all their versions share."""

    def __init__(self, work: Path) -> None:
        self.work = work.resolve()
        self._locks: dict[str, int] = {}
        for part in ["locks", "stamps"]:
            (self.work / part).mkdir(parents=True, exist_ok=True)

    @contextmanager
    def lock(self, name: str) -> Iterator[None]:
        """A reentrant lock. Commands inherit it, so a compiler that outlives a killed recipe still excludes the next build."""
        if name in self._locks:
            yield
            return
        with (self.work / "locks" / name).open("w") as file:
            try:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                say(f"  waiting for another build ({name})")
                fcntl.flock(file, fcntl.LOCK_EX)
            self._locks[name] = file.fileno()
            try:
                yield
            finally:
                del self._locks[name]

    def step(self, name: str, inputs: Sequence[Argument], action: Callable[[], object]) -> str:
        """Runs `action` unless its last run succeeded with the same inputs. Returns their digest, as an input for later steps.

        Another version of the recipe can repeat the step in place, so hold a lock for as long as its files are in use.
        """
        wanted = digest(inputs)
        stamp = self.work / "stamps" / name
        with self.lock(name):
            if not stamp.is_file() or stamp.read_text() != wanted:
                say(f"  {name}")
                stamp.unlink(missing_ok=True)
                action()
                stamp.write_text(wanted)
        return wanted

    def publish(self, name: str, result: Path, fill: Callable[[Path], object]) -> Path:
        """Unless `result` exists, lets `fill` write an empty directory under the lock `name`, and renames it to `result`."""
        if not result.is_dir():
            with self.lock(name):
                if not result.is_dir():
                    partial = emptied(result.with_name(f".{result.name}.partial"))
                    fill(partial)
                    move_into_place(partial, result)
        return result

    def location(self, name: str, inputs: Sequence[Argument]) -> Path:
        """The path that `directory` returns."""
        return self.work / f"{name}-{digest(inputs)[:12]}"

    def directory(self, name: str, inputs: Sequence[Argument], fill: Callable[[Path], object]) -> Path:
        """A step whose result is a directory named after its inputs. It never changes, so readers need no lock."""

        def report_and_fill(partial: Path) -> None:
            say(f"  {name}")
            fill(partial)

        return self.publish(name, self.location(name, inputs), report_and_fill)

    def run(
        self, *command: Argument, directory: Path | None = None, variables: Mapping[str, str] | None = None, downloads: bool = False
    ) -> str:
        """Runs a command in a clean environment and returns its standard output. With `downloads`, an error suggests going online."""
        environment = {name: value for name, value in os.environ.items() if not IGNORED_VARIABLES.fullmatch(name)}
        with tempfile.TemporaryFile(dir=self.work) as output, tempfile.TemporaryFile(dir=self.work) as errors:
            process = subprocess.Popen(
                command,
                cwd=directory or self.work,
                env={**environment, **NO_WRAPPERS, **(variables or {})},
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=errors,
                pass_fds=list(self._locks.values()),
            )
            status = wait(process, errors.fileno())
            if status == 0:
                return contents(output.fileno())
            lines = (contents(output.fileno()) + contents(errors.fileno())).splitlines()[-ERROR_LINES:]
        cause = "\n    ".join([f"{Path(command[0]).name} exited with status {status}", *lines])
        raise BuildError(f"a download failed: {cause}", GO_ONLINE) if downloads else BuildError(cause)

    def pip(self, *options: Argument, variables: Mapping[str, str] | None = None) -> str:
        """Runs the machine's pip, or the pip of a virtual environment if Python was installed without it."""
        python = Path(sys.executable)
        if importlib.util.find_spec("pip") is None:
            if importlib.util.find_spec("ensurepip") is None:
                raise BuildError("Python has neither pip nor venv", "Install venv, for example with `sudo apt install python3-venv`.")
            home = self.directory("pip", [sys.executable, sys.version], lambda to: self.run(sys.executable, "-I", "-m", "venv", to))
            python = home / "bin/python"
        return self.run(
            python, "-I", "-m", "pip", "--disable-pip-version-check", "--no-input", *options, variables=variables, downloads=True
        )

    def wheel(self, requirement: str, checksums: Sequence[str], directory: Path) -> Path:
        """Empties `directory` and downloads this platform's wheel of `NAME==VERSION`, whose SHA-256 must be among `checksums`."""
        requirements = emptied(directory) / "requirements.txt"
        requirements.write_text(" ".join([requirement, *(f"--hash=sha256:{checksum}" for checksum in checksums)]))
        options = ["--quiet", "--no-deps", "--only-binary=:all:", "--require-hashes"]
        try:
            self.pip("download", *options, "--requirement", requirements, "--dest", directory)
        except BuildError as error:
            raise wrong_checksum(requirement) if "DO NOT MATCH THE HASHES" in str(error) else error from None
        return next(directory.glob("*.whl"))


def wrong_checksum(what: str) -> BuildError:
    return BuildError(f"the download of {what} does not have the pinned checksum", "Check the mirror or proxy that served it.")


def contents(descriptor: int) -> str:
    """Reads a file without moving the offset, which its writer shares."""
    return os.pread(descriptor, os.fstat(descriptor).st_size, 0).decode(errors="replace")


def wait(process: subprocess.Popen[bytes], errors: int) -> int:
    """Waits for the exit status, and shows the latest message of a long command at intervals."""
    start = time.monotonic()
    try:
        while True:
            try:
                return process.wait(PROGRESS_SECONDS)
            except subprocess.TimeoutExpired:
                minutes, seconds = divmod(int(time.monotonic() - start), 60)
                latest = contents(errors).strip().rpartition("\n")[2].strip()
                say(f"    {minutes}:{seconds:02} {latest[:100] or 'still running'}")
    finally:
        process.terminate()
