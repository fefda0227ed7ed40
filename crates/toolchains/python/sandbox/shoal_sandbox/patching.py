"""Replaces parts of the standard library, and of other libraries once a program imports them."""

import importlib.machinery
import sys
from collections.abc import Callable, Sequence
from types import FunctionType, ModuleType
from typing import Any

type Hook = Callable[[Any], None]

HOOKS: dict[str, Hook] = {}


class BuiltIn(staticmethod):  # type: ignore[type-arg]
    """Stands for a built-in function, which does not become a method when a class keeps it, and is copied and pickled by its name."""

    def __init__(self, function: Callable[..., object], module: str, name: str) -> None:
        super().__init__(function)
        self.place = (module, name)

    def __reduce__(self) -> tuple[Callable[[str, str], object], tuple[str, str]]:
        return member_of, self.place


def member_of(module: str, name: str) -> object:
    return getattr(sys.modules[module], name)


def replace(owner: object, **attributes: object) -> None:
    for name, value in attributes.items():
        if isinstance(owner, ModuleType) and isinstance(value, FunctionType):
            setattr(owner, name, BuiltIn(value, owner.__name__, name))
        else:
            setattr(owner, name, value)


def after_import(*names: str) -> Callable[[Hook], Hook]:
    """The decorated function gets each of these modules, before the program does."""

    def register(hook: Hook) -> Hook:
        HOOKS.update(dict.fromkeys(names, hook))
        return hook

    return register


class HookedLoader(importlib.machinery.SourceFileLoader):
    def exec_module(self, module: ModuleType) -> None:
        super().exec_module(module)
        HOOKS[self.name](module)


class HookFinder:
    @staticmethod
    def find_spec(name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> importlib.machinery.ModuleSpec | None:
        spec = importlib.machinery.PathFinder.find_spec(name, path, target) if name in HOOKS else None
        if spec and spec.origin:
            spec.loader = HookedLoader(name, spec.origin)
        return spec


def install() -> None:
    sys.meta_path.insert(0, HookFinder)
