"""Refuses other locales than C. The C library accepts any name, and would then format and sort as in the C locale."""

import importlib
import re
from typing import Any

from .patching import replace

C_LOCALE = re.compile(r"(C|POSIX)(\..*)?")

ADVICE = "a sandbox has only the C locale; use Babel, or the formats of your framework"


def install() -> None:
    locale: Any = importlib.import_module("locale")
    standard = locale._setlocale

    def set_locale(category: int, name: str | None = None, /) -> str:
        # An empty name stands for the variables of the environment, so only the result tells which locale was selected.
        earlier: str = standard(category)
        selected: str = standard(category, name)
        if unsupported := [part for part in selected.split(";") if not C_LOCALE.fullmatch(part)]:
            standard(category, earlier)
            raise locale.Error(f"unsupported locale setting {unsupported[0]}: {ADVICE}")
        return selected

    replace(locale, _setlocale=set_locale)
