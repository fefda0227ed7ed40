"""Only a module that is always imported and cannot be loaded fails a build."""

import ast
import unittest
from typing import Any
from unittest import mock

import imports
from archive import Layer
from encoding import as_utf8
from errors import BuildError

FACTS = {
    "builtIn": ["sys", "math"],
    "standard": ["sys", "math", "os", "_ctypes", "ctypes", "mmap"],
    "stubs": ["ctypes", "ctypes.util", "mmap"],
}
NATIVE = {"fast._core": "fast has native code", "carried": None}
LEFT_OUT = {"/app/shop/local.py": "which .gitignore names", "/app/build": "which .gitignore names", "/app/google": "which is hidden"}
MODULES = {
    "/app/shop/__init__.py": "",
    "/app/shop/db.py": "from . import models",
    "/app/shop/models.py": "import shop.db",
    "/app/os.py": "import gone",
    "/app/vendor/space/part.py": "",
    "/packages/fast/__init__.py": "from . import _core",
    "/packages/google/api.py": "",
    "/packages/pydantic/__init__.py": "",
    "/packages/six.py": "",
    "/python/heap.py": "import mmap",
}


def found_in(source: str) -> dict[str, Any]:
    """What the compiler of the engine reports."""
    found: list[list[Any]] = []
    for line in ast.parse(source).body:
        if isinstance(line, ast.Import):
            found += [[alias.name, 0, [], line.lineno] for alias in line.names]
        elif isinstance(line, ast.ImportFrom):
            found.append([line.module or "", line.level, [alias.name for alias in line.names], line.lineno])
    return {"imports": found}


def check(source: str) -> None:
    layer = Layer(b"", {}, {path: found_in(text) for path, text in (MODULES | {"/app/app.py": source}).items()})
    with mock.patch("engine.facts", return_value=FACTS):
        imports.Program(["/app"], [layer], NATIVE, LEFT_OUT).check("app")


class Imports(unittest.TestCase):
    def test_these_may_work(self) -> None:
        for name in ["math", "os", "ctypes.util", "carried", "shop.db", "six.moves", "google.api", "space.part", "pydantic"]:
            with self.subTest(name):
                check(f"import {name}\nfrom {name} import attribute")

    def test_these_cannot(self) -> None:
        for source, said in [
            ("\nimport gone", "app.py:2: `gone` is not installed"),
            ("import fast", r"app.py:1: fast has native code \(imported by /packages/fast/__init__.py:1\)"),
            ("import _ctypes", "needs an operating system"),
            ("import heap", "`mmap` of the standard library needs an operating system"),
            ("import build", "leaves out build,"),
            ("import shop.local", "leaves out shop/local.py"),
            ("from shop import local", "leaves out shop/local.py"),
            ("from .shop import db", "a relative import needs a package"),
        ]:
            with self.subTest(source):
                self.assertRaisesRegex(BuildError, said, check, source)

    def test_pydantic_needs_its_core_although_it_imports_it_lazily(self) -> None:
        with mock.patch.dict(NATIVE, pydantic_core="it is too old"):
            self.assertRaisesRegex(BuildError, "app.py:1: it is too old", check, "from pydantic import BaseModel")

    def test_the_compiler_gets_utf8(self) -> None:
        for source, expected in [
            (b"# -*- coding: cp1252 -*-\r\n'\x80'", "# -*- coding: utf-8 -*-\r\n'€'"),
            (b"#!/bin/python\n# coding=koi8-r\n'\xc4'", "#!/bin/python\n# coding=utf-8\n'д'"),
            (b"1\n# coding: cp1252\n'\xc3\xa9'", "1\n# coding: cp1252\n'é'"),
            (b"\xef\xbb\xbf# coding: utf-8", "\ufeff# coding: utf-8"),
        ]:
            with self.subTest(source):
                self.assertEqual(as_utf8(source).decode(), expected)
