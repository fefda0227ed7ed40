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

import dependencies
import engine
import native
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


class Engines(unittest.TestCase):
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
