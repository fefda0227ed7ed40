"""Imports: bytecode from the component, compiled modules of the engine, and the reason why another one is missing."""

import marshal
import sys
import zlib
from collections.abc import Sequence
from importlib.machinery import ExtensionFileLoader, ModuleSpec, SourceFileLoader
from types import CodeType, ModuleType
from typing import Any, NoReturn

from ..patching import replace
from .tree import PackedFile, disk

# The compiled modules that are linked into the engine, with the path by which `dlopen` knows them.
linked: dict[str, str] = {}

# The compiled modules of the program's packages, with the reason why one cannot be loaded. None if the engine has it.
native: dict[str, str | None] = {}

standard_get_source = SourceFileLoader.get_source


def get_data(_: SourceFileLoader, path: str) -> bytes:
    with open(path, "rb") as file:
        return file.read()


def get_code(loader: SourceFileLoader, name: str) -> Any:
    path = loader.get_filename(name)
    file = disk.find(path)
    if isinstance(file, PackedFile) and file.code:
        code: CodeType = marshal.loads(zlib.decompress(file.code))
        return code
    return loader.source_to_code(get_data(loader, path), path)


def get_source(loader: SourceFileLoader, name: str) -> str | None:
    """None for the standard library, of which a component has only the bytecode."""
    return None if loader.path.startswith("/python/") else standard_get_source(loader, name)


class Unavailable(ExtensionFileLoader):
    def create_module(self, spec: ModuleSpec) -> NoReturn:
        raise ImportError(native[spec.name], name=spec.name)


class NativeFinder:
    """Asked last, so that a module of pure Python takes the place of a compiled one."""

    @staticmethod
    def find_spec(name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        if name not in native:
            return None
        if native[name]:
            return ModuleSpec(name, Unavailable(name, name))
        spec = ModuleSpec(name, ExtensionFileLoader(name, linked[name]), origin=linked[name])
        spec.has_location = True
        return spec


def install() -> None:
    replace(SourceFileLoader, get_data=get_data, get_code=get_code, get_source=get_source)
    # Its files would be read by the C library.
    sys.path_hooks[:] = [hook for hook in sys.path_hooks if hook.__name__ != "zipimporter"]
    sys.dont_write_bytecode = True
