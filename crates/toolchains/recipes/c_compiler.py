"""Installs the C compiler in the work directory that the argument names, and prints the directory of its tools."""

import sys
from pathlib import Path

from recipes.workshop import Workshop, Zig, say
from recipes.workshop.report import BuildError


def run() -> None:
    shop = Workshop(Path(sys.argv[1]))
    if megabytes := Zig.megabytes(shop):
        say(f"downloading a C compiler from PyPI, once: {megabytes} MB")
    try:
        print(Zig(shop).directory)
    except BuildError as error:
        sys.exit(f"{error}\n  {error.fix}")


run()
