"""Decides who gets a stub module. Code that has a fallback for `ImportError` gets that error, because its fallback works."""

import compression
import dis
import importlib.util
import sys
from collections.abc import Iterator, Sequence
from importlib.machinery import ModuleSpec, SourceFileLoader
from types import FrameType, ModuleType
from typing import Any

from ..files.tree import disk
from ..patching import replace
from ..refusals import callers, package_of
from . import stubs

IMPORT_ERRORS = frozenset(["ImportError", "ModuleNotFoundError"])
ALL_ERRORS = frozenset(["Exception", "BaseException"])

IMPORT_NAME, PUSH_EXC_INFO, POP_TOP = (dis.opmap[name] for name in ("IMPORT_NAME", "PUSH_EXC_INFO", "POP_TOP"))

IMPORTLIB = "<frozen importlib._bootstrap_external>"

# The number of imports that got a stub.
stub_imports = 0


class StubSpec(ModuleSpec):
    @property
    def _initializing(self) -> bool:
        """CPython reads this whenever it imports a module that is already in `sys.modules`."""
        admit(self.name)
        return False

    @_initializing.setter
    def _initializing(self, _: bool) -> None:
        pass


class StubImporter:
    """The last finder, so that a module of the program with the same name has priority."""

    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        if name not in stubs.REASONS or sys._getframe(2).f_code is importlib.util.find_spec.__code__:
            return None
        admit(name)
        return StubSpec(name, self, is_package=name == "ctypes")  # type: ignore[arg-type]

    def create_module(self, spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        stubs.fill(module)


class Compression(ModuleType):
    """With an ordinary attribute, only the first `from compression import zstd` would be an import."""

    zstd = property(lambda _: importlib.import_module("compression.zstd"), lambda *_: None)


def admit(name: str) -> None:
    global stub_imports
    # The usual fallback is a lock file. In a Volume, it would outlive a sandbox that is killed, and block all later sandboxes.
    if name == "fcntl" and disk.mounts:
        return
    if has_fallback():
        raise ModuleNotFoundError(f"No module named {name!r}: {stubs.REASONS[name]}", name=name)
    stub_imports += 1


def has_fallback() -> bool:
    """Only the importing package counts: Django catches `ImportError` from psycopg, which imports ctypes without needing it."""
    frames = (frame for frame in callers() if not is_import_machinery(frame))
    importer = next(frames, None)
    # The standard library has a fallback wherever it can do without a module.
    if not importer or importer.f_code.co_filename.startswith(("/python/", "<frozen ")):
        return True
    if catches_import_error(importer, is_importing=True):
        return True
    for frame in frames:
        if not package_of(frame) or package_of(frame) != package_of(importer):
            break
        if catches_import_error(frame, is_importing=frame.f_code.co_code[frame.f_lasti] == IMPORT_NAME):
            return True
    return False


def is_import_machinery(frame: FrameType) -> bool:
    names = frame.f_globals
    is_known = names.get("__package__") == __package__ or names.get("__name__") == "importlib"
    return is_known or frame.f_code.co_filename.startswith("<frozen importlib")


def catches_import_error(frame: FrameType, is_importing: bool) -> bool:
    """Whether the frame is in a `try` or `with` block, and its code names the error. A broader handler counts only around an import."""
    names = frame.f_code.co_names
    for handler in handlers(frame):
        is_broad = handler == POP_TOP or not ALL_ERRORS.isdisjoint(names)
        if not IMPORT_ERRORS.isdisjoint(names) or (is_importing and is_broad):
            return True
    return False


def handlers(frame: FrameType) -> Iterator[int]:
    """The first opcode of each handler around the current instruction. A bare `except` starts with `POP_TOP`."""
    entries: list[Any] = dis.Bytecode(frame.f_code).exception_entries  # type: ignore[attr-defined]
    code, offset = frame.f_code.co_code, frame.f_lasti
    while entry := next((entry for entry in entries if entry.start <= offset < entry.end), None):
        entries.remove(entry)
        offset = entry.target
        # Other entries are the compiler's own cleanup.
        if code[offset] == PUSH_EXC_INFO:
            yield code[offset + 2]


class UnsupportedPlatform(ImportError, NotImplementedError):
    """psutil and trio raise `NotImplementedError` when they are imported, and their optional users expect `ImportError`."""


def exec_module(loader: SourceFileLoader, module: ModuleType) -> None:
    """A package that cannot be imported with a stub raises `ImportError`, so that programs can treat it as optional."""
    before = stub_imports
    try:
        importlib._bootstrap._call_with_frames_removed(exec, loader.get_code(module.__name__), vars(module))  # type: ignore[attr-defined]
    except Exception as failure:
        if isinstance(failure, ImportError) or not loader.path.startswith("/packages/"):
            raise
        message = f"{loader.name} cannot be imported in a sandbox: {failure}"
        if isinstance(failure, NotImplementedError):
            raise UnsupportedPlatform(message, name=loader.name) from failure
        if stub_imports != before:
            raise ImportError(message, name=loader.name) from failure
        raise


def install() -> None:
    # Tracebacks and warnings skip the frames of importlib, which they recognize by the file name.
    exec_module.__code__ = exec_module.__code__.replace(co_filename=IMPORTLIB)
    replace(SourceFileLoader, exec_module=exec_module)
    compression.__class__ = Compression
    sys.meta_path.append(StubImporter())
