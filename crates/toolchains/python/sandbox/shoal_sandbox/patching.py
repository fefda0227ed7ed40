"""Replaces parts of the standard library, and of other libraries once a program imports them."""

import importlib.machinery
import sys
from collections.abc import Callable, Sequence
from types import FunctionType, ModuleType
from typing import Any

type Hook = Callable[[Any], None]

HOOKS: dict[str, Hook] = {}


def replace(owner: object, **attributes: object) -> None:
    """A function of a module stands for a built-in one, which does not become a method when a class keeps it."""
    for name, value in attributes.items():
        is_function_of_module = isinstance(owner, ModuleType) and isinstance(value, FunctionType)
        setattr(owner, name, staticmethod(value) if is_function_of_module and callable(value) else value)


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
