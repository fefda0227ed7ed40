"""Which versions of native packages a project gets, and how its engine is cached."""

import contextlib
import io
import os
import threading
import unittest
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest import mock

import component
import dependencies
import engine
import exceptions
import native
import needs
import substitutes
from errors import BuildError
from requirements import Requirements
from support import project_with


@contextlib.contextmanager
def cache_with(*built: str) -> Iterator[Path]:
    with (
        project_with({f"{name}/modules/{name.partition('-')[0]}.so": name for name in ["base", *built]}) as top,
        mock.patch.dict(os.environ, SHOAL_PYTHON_PACKAGES=str(top), SHOAL_PYTHON_BASE=str(top / "base"), SHOAL_ENGINE_WORK=str(top)),
        mock.patch("native.catalog.shipped", return_value={"bcrypt": "7.0", "jiter": "7.0"}),
        mock.patch("engine.ENGINES", top / "engines"),
        contextlib.redirect_stderr(io.StringIO()),
    ):
        yield top


def choose(solutions: list[str]) -> str:
    """`solutions` are all resolutions that the project allows, in the order of the resolver."""

    def resolve(constraints: native.Versions) -> list[str] | None:
        for lines in map(str.split, solutions):
            if all(constraints.get(name, version) == version for name, version in native.versions_in(lines).items()):
                return lines
        return None

    return " ".join(native.preferred(solutions[0].split(), resolve))


class Versions(unittest.TestCase):
    def test_a_built_or_shipped_version_is_preferred_where_the_project_allows_it(self) -> None:
        unpinned = [f"bcrypt=={version}" for version in ["11.0", "11.0b1", "10.0", "9.0", "7.0", "6.0"]]
        cases = [
            ("shipped", "", unpinned, "bcrypt==7.0"),
            ("built before shipped", "bcrypt-6.0", unpinned, "bcrypt==6.0"),
            ("newest built", "bcrypt-9.0 bcrypt-10.0", unpinned, "bcrypt==10.0"),
            ("no prerelease or unfinished build", "bcrypt-11.0b1 .bcrypt-9.0.partial", unpinned, "bcrypt==7.0"),
            ("pinned", "bcrypt-6.0", ["bcrypt==9.0"], "bcrypt==9.0"),
            ("indirect", "jiter-6.0", ["api==3 jiter==9.0", "api==2 jiter==6.0"], "api==2 jiter==6.0"),
            ("not by avoiding the package", "jiter-6.0", ["api==3 jiter==9.0", "api==1"], "api==3 jiter==9.0"),
            ("one of two", "", ["bcrypt==9.0 jiter==9.0", "bcrypt==9.0 jiter==7.0"], "bcrypt==9.0 jiter==7.0"),
            ("not by breaking another", "", ["bcrypt==9.0 jiter==9.0", "bcrypt==7.0 jiter==0.1"], "bcrypt==9.0 jiter==9.0"),
            ("no native package", "bcrypt-6.0", ["api==3"], "api==3"),
        ]
        for name, built, solutions, expected in cases:
            with self.subTest(name), cache_with(*built.split()):
                self.assertEqual(choose(solutions), expected)

    def test_a_preference_that_cannot_be_installed_is_dropped(self) -> None:
        with project_with({"packages/rest": ""}) as top, mock.patch("dependencies.install", side_effect=[BuildError(), None]) as install:
            dependencies.install_first([["api==2"], ["api==3"]], Requirements(), top / "packages")
            install.assert_called_with(["api==3"], top / "packages")
            self.assertEqual(os.listdir("packages"), [])

    def test_a_version_that_is_not_attempted_names_a_version_that_works(self) -> None:
        cases = [
            ("4.0", "cargo", "too old.*bcrypt 7.0"),
            ("9.0", None, "Rust is not installed.*bcrypt 7.0"),
            ("9.0", "cargo", "^$"),
            ("7.0", None, "^$"),
            ("6.0", None, "^$"),
        ]
        for version, cargo, reason in cases:
            with self.subTest(version), cache_with("bcrypt-6.0"), mock.patch("shutil.which", return_value=cargo):
                self.assertRegex(native.why_unavailable("bcrypt", version) or "", reason)

    def test_only_a_missing_package_is_built_and_its_failure_is_an_error(self) -> None:
        with cache_with("bcrypt-6.0") as top, mock.patch("subprocess.run", return_value=mock.Mock(returncode=1)):
            self.assertEqual(native.build({"bcrypt": "6.0"}), [top / "bcrypt-6.0"])
            with self.assertRaisesRegex(BuildError, ": jiter==9.0$"):
                native.build({"bcrypt": "6.0", "jiter": "9.0"})


class Support(unittest.TestCase):
    def test_a_package_is_compiled_only_if_the_project_needs_it(self) -> None:
        compiled = {
            "a": ("a", "1"),
            "a.missing": ("a", "1"),
            "fast._speedups": ("fast", "1"),
            "greenlet._greenlet": ("greenlet", "3"),
            "psycopg2": ("psycopg2-binary", "2.9.13"),
            "PIL._imaging": ("pillow", "13.0.0"),
        }
        with cache_with("a-1", "psycopg2-2.9.13"), mock.patch("native.run_recipe") as recipe:
            versions, reasons = native.support(compiled, {"a", "greenlet._greenlet"}, {"pillow"}, {})
        recipe.assert_not_called()
        self.assertEqual(versions, {"a": "1", "psycopg2": "2.9.13"})
        expected = ["^$", "no such module", "not compiled.*import `fast._speedups`", "without `async`", "^$", "not compiled"]
        for module, reason in zip(compiled, expected, strict=True):
            self.assertRegex(reasons[module] or "", reason)

    def test_a_faulty_package_is_attempted_once_and_another_failure_is_an_error(self) -> None:
        with cache_with() as top, mock.patch("native.run_recipe", return_value=False) as recipe:
            self.assertRaises(BuildError, native.why_not_compiled, "a", "1", ["sha256:ff"])
            (top / ".a-1.failed").write_text("a.c:1:1: error: no fork")
            self.assertRegex(native.why_not_compiled("a", "1", []) or "", "^a 1 cannot be compiled.*a.c:1:1: error: no fork")
        recipe.assert_called_once_with(["--locked=ff", "a==1"])

    def test_a_package_that_would_repeat_random_numbers_prevents_preloading(self) -> None:
        for code in [b"\0could not initialize ThreadRng: \0", b"\x03env\x0aarc4random\0", b"\x03env\x0earc4random_buf\0"]:
            with cache_with("a-1", "b-1") as top, contextlib.redirect_stderr(io.StringIO()) as said:
                (top / "b-1/modules/b.so").write_bytes(code)
                self.assertTrue(native.can_preload([top / "a-1"]))
                self.assertFalse(native.can_preload([top / "a-1", top / "b-1"]))
            self.assertRegex(said.getvalue(), "^warning: `--preload` is ignored.* b-1\n$")

    def test_a_module_is_required_if_it_has_no_fallback_and_an_import_of_the_project_leads_to_it(self) -> None:
        imports = {
            "a/__init__": [["core", 1, ["name"], 1]],
            "a/core": [["", 1, ["_core", "both"], 1]],
            "a/both": [],
            "optional/__init__": [],
            "unused/__init__": [["unused._core", 0, [], 1]],
        }
        modules = {f"/packages/{name}.py": {"imports": found} for name, found in imports.items()}
        compiled = ["a._core", "a.both", "optional._core", "unused._core", "xml2.tree", "top"]
        files = {
            "app.py": b"import optional, a as b\ndef f():\n    from xml2 import (\n  tree,\n)\n    import top",
            "a.md": b"import unused",
        }
        self.assertEqual(needs.required_modules(files, modules, compiled), {"a._core", "xml2.tree", "top"})

    def test_every_variant_of_the_postgresql_drivers_installs_without_a_compiler(self) -> None:
        for lines, expected in [
            ("psycopg==3.3 psycopg-pool==3.1", "psycopg==3.3 psycopg-pool==3.1 psycopg-binary==3.3"),
            ("psycopg==3.3 psycopg-binary==3.3", "psycopg==3.3 psycopg-binary==3.3"),
            ("psycopg2==2.9", "psycopg2-binary==2.9"),
            ("psycopg2==2.8 psycopg2-binary==2.9", "psycopg2-binary==2.9"),
        ]:
            self.assertEqual(substitutes.installable(lines.split()), expected.split())
        names = dict.fromkeys(["psycopg_binary/version.py", "psycopg_binary.pq", "psycopg_binary-3.dist-info/METADATA"])
        self.assertEqual(list(substitutes.renamed(names)), ["psycopg_c/version.py", "psycopg_c.pq", "psycopg_binary-3.dist-info/METADATA"])


class Engines(unittest.TestCase):
    def test_exception_handling_is_hidden_from_the_linker_and_then_restored(self) -> None:
        imports = [component.name("env") + component.name("a") + item for item in [b"\2\0\1", b"\1\x70\1\0\5", b"\3\x7f\1", b"\0\0"]]
        exports = [component.name("__wasm_call_ctors") + b"\0\1", component.name("PyInit_a") + b"\0\2"]
        sections = [(2, imports), (13, [b"\0\0"]), (7, exports), (10, [b"\4init", b"\5throw"])]
        library = component.write_sections(bytes(8), [(kind, component.vector(items)) for kind, items in sections])
        hidden = exceptions.hidden(library)
        self.assertEqual(component.read_sections(hidden)[1:], [(7, component.vector(exports)), (10, b"\2\4init" + component.TRAP)])
        self.assertEqual(exceptions.hidden(hidden), hidden)
        linked, expected = (component.write_sections(bytes(8), [(1, module), (1, bytes(8))]) for module in (hidden, library))
        self.assertEqual(exceptions.restored(linked, [library]), expected)

    def test_each_set_of_packages_is_linked_once(self) -> None:
        with cache_with("a-1", "a-2", "b-1") as top, mock.patch("engine.link") as link:
            for names in ["", "a-1", "a-2", "a-1 b-1", "b-1 a-1", "a-1"]:
                engine.linked([top / name for name in names.split()])
        linked = [b" ".join(call.args[0].values()) for call in link.call_args_list]
        self.assertEqual(linked, [b"base", b"base a-1", b"base a-2", b"base a-1 b-1"])

    def test_a_failed_link_is_repeated(self) -> None:
        with cache_with(), mock.patch("engine.link", side_effect=[BuildError(), None]) as link:
            self.assertRaises(BuildError, engine.linked, [])
            self.assertTrue(engine.linked([]).is_dir())
        self.assertEqual(link.call_count, 2)

    def test_a_concurrent_build_waits_and_uses_the_result(self) -> None:
        waits = threading.Event()
        with (
            cache_with(),
            mock.patch("builtins.print", lambda *_, **__: waits.set()),
            mock.patch("engine.link", side_effect=lambda *_: self.assertTrue(waits.wait(120))) as link,
            ThreadPoolExecutor(2) as builds,
        ):
            self.assertEqual(*builds.map(engine.linked, [[], []]))
        link.assert_called_once()
