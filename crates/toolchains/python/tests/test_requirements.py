"""Which packages a project asks for."""

import unittest
from pathlib import Path

import poetry
import requirements
from support import Files, project_with

DESCRIPTION = '[project]\nname = "my-shop"\nversion = "1.2"\ndependencies = ["six"]'
LOCKED = '[[package]]\nname = "six"\nversion = "1.16.0"\n'


def wanted_by(files: Files) -> requirements.Requirements:
    with project_with(files) as top:
        return requirements.of(top, Path())


def fingerprint_of(files: Files) -> str | None:
    with project_with(files) as top:
        return requirements.of(top, Path()).fingerprint()


class Lists(unittest.TestCase):
    def test_the_list_that_counts(self) -> None:
        cases: list[tuple[str | None, Files]] = [
            (None, {"setup.py": "", "pyproject.toml": "[tool.ruff]"}),
            ("requirements.txt", {"requirements.txt": "", "pyproject.toml": DESCRIPTION}),
            ("pyproject.toml", {"requirements.txt": "", "pyproject.toml": DESCRIPTION, "uv.lock": LOCKED}),
            ("production.txt", {"requirements/base.txt": "", "requirements/production.txt": ""}),
            ("setup.py", {"setup.py": "setup(install_requires=[])"}),
        ]
        for name, files in cases:
            with self.subTest(name):
                file = wanted_by(files).file
                self.assertEqual(file and file.name, name)

    def test_a_code_page_is_read_for_the_resolver(self) -> None:
        wanted = wanted_by({"requirements.txt": "-r base.txt\r\nidna", "base.txt": b"six # caf\xe9\r\n-r requirements.txt"})
        self.assertEqual(wanted.lines, ["six # caf\N{REPLACEMENT CHARACTER}", "idna"])

    def test_hashes_reach_the_installer(self) -> None:
        cases: list[Files] = [
            {"requirements.txt": "Six[a]==1.16.0 ; os_name == 'posix' \\\r\n  --hash=sha256:a \\\r\n  --hash=sha256:b".encode("utf-16")},
            {"pyproject.toml": DESCRIPTION, "uv.lock": LOCKED + 'wheels = [{hash = "sha256:a"}]\nsdist = {hash = "sha256:b"}'},
            {"pyproject.toml": DESCRIPTION, "poetry.lock": LOCKED + 'files = [{hash = "sha256:a"}, {hash = "sha256:b"}]'},
            {"Pipfile.lock": '{"default": {"six": {"version": "==1.16.0", "hashes": ["sha256:a", "sha256:b"]}}}'},
        ]
        for files in cases:
            with self.subTest(files):
                self.assertEqual(wanted_by(files).with_hashes("six==1.16.0"), "six==1.16.0 --hash=sha256:a --hash=sha256:b")
                self.assertEqual(wanted_by(files).with_hashes("idna==3.7"), "idna==3.7")

    def test_packages_are_kept_only_while_nothing_can_have_changed(self) -> None:
        self.assertNotEqual(*(fingerprint_of({"requirements.txt": "-r base.txt", "base.txt": name}) for name in ("six", "idna")))
        for line in ("-e .", "./libs/mine", "mine @ file:///libs/mine"):
            self.assertIsNone(fingerprint_of({"requirements.txt": line}), line)

    def test_a_project_knows_its_own_version(self) -> None:
        with project_with({"pyproject.toml": DESCRIPTION}) as top:
            self.assertIn(b"Version: 1.2", requirements.own_metadata(top)["my_shop-1.2.dist-info/METADATA"])


class Workspaces(unittest.TestCase):
    def test_a_member_gets_the_lock_file_of_its_workspace(self) -> None:
        root = '[project]\ndependencies = []\n[tool.uv.workspace]\nmembers = ["apps/*"]\nexclude = ["apps/old"]'
        files = {f"{name}/pyproject.toml": DESCRIPTION for name in ("apps/api", "apps/old", "tools")}
        files |= {"pyproject.toml": root, "uv.lock": LOCKED + 'sdist = {hash = "sha256:a"}', "apps/api/requirements.txt": "six"}
        files |= {f"apps/{name}/uv.lock": LOCKED.replace("1.16", "1.10") for name in ("api", "old")}
        for project, entry_directory, described_in, pins in [
            ("apps/api", ".", "apps/api", ["six==1.16.0"]),
            (".", "apps/api/src/shop", "apps/api", ["six==1.16.0"]),
            ("apps/old", ".", "apps/old", ["six==1.10.0"]),
            ("tools", ".", "tools", []),
        ]:
            with self.subTest(project), project_with(files) as top:
                wanted = requirements.of(top / project, Path(entry_directory))
                self.assertEqual((wanted.file, wanted.pins), (top / described_in / "pyproject.toml", pins))
                self.assertEqual(wanted.hashes.get("six==1.16.0"), ["sha256:a"] if "api" in described_in else None)


class Poetry(unittest.TestCase):
    def test_dependencies_become_lines(self) -> None:
        cases: list[tuple[object, list[str]]] = [
            ("*", ["a"]),
            ("1.2.*", ["a==1.2.*"]),
            ("^1.2.3", ["a>=1.2.3,<2"]),
            ("^0.2.3", ["a>=0.2.3,<0.3"]),
            ("^0.0", ["a>=0.0,<0.1"]),
            ("~1.2.3", ["a>=1.2.3,<1.3"]),
            (">= 1.2, != 1.5", ["a>=1.2,!=1.5"]),
            ("^1 || ^2", ["a"]),
            ({"version": "~=1.2", "extras": ["b"], "python": "<3.11"}, ["a[b]~=1.2 ; python_version < '3.11'"]),
            ({"version": "1", "optional": True}, []),
            ({"git": "git@git.example:me/a.git", "tag": "v1"}, ["a @ git+ssh://git@git.example/me/a.git@v1"]),
            ({"path": "libs/a"}, ["a @ file:///shop/libs/a"]),
            ([{"version": "1", "platform": "linux"}], ["a==1 ; sys_platform == 'linux'"]),
        ]
        for wanted, lines in cases:
            with self.subTest(wanted):
                self.assertEqual(poetry.lines_of({"dependencies": {"python": "^3.11", "a": wanted}}, Path("/shop")), lines)
