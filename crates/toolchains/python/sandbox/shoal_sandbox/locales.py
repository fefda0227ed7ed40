"""The C library accepts the name of any locale, and then formats and sorts as in the C locale."""

import functools
import importlib
import re
import sys
from typing import Any

from .patching import replace

C_LOCALE = re.compile(r"(C|POSIX)(\..*)?")


@functools.lru_cache(maxsize=16)
def warn(name: str) -> None:
    effect = "numbers, dates and sorting follow the C locale"
    print(f"warning: a sandbox has no locale {name}, so {effect}; use Babel, or the formats of your framework", file=sys.stderr)


def install() -> None:
    locale: Any = importlib.import_module("locale")
    standard = locale._setlocale

    def set_locale(category: int, name: str | None = None, /) -> str:
        selected: str = standard(category, name)
        for part in [] if name is None else selected.split(";"):
            if not C_LOCALE.fullmatch(part):
                warn(part)
        return selected

    replace(locale, _setlocale=set_locale)
