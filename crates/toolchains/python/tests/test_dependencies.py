"""The input of the resolver, and the error for a package that cannot be installed."""

import subprocess
import unittest
from pathlib import Path
from unittest import mock

import dependencies
import requirements
from errors import BuildError
from support import project_with


def resolve(command: str, *arguments: object) -> subprocess.CompletedProcess[str]:
    """Resolves each list to its own lines."""
    sources = arguments[: arguments.index(dependencies.TARGET[0])]
    return subprocess.CompletedProcess([command], 0, "\n".join(Path(str(source)).read_text() for source in sources), "")


class AddedPackages(unittest.TestCase):
    def test_they_are_resolved_with_the_list_of_the_project(self) -> None:
        for files, origin, lines in [
            ({"requirements.txt": "six"}, "requirements.txt and `--with`", ["six", "idna"]),
            ({"Pipfile.lock": '{"default": {"six": {"version": "==1.16.0"}}}'}, "Pipfile.lock and `--with`", ["six==1.16.0", "idna"]),
            ({}, "`--with`", ["idna"]),
        ]:
            with self.subTest(origin), project_with(files) as top, mock.patch.object(dependencies, "uv", resolve):
                wanted = requirements.of(top, Path())
                before = wanted.fingerprint()
                wanted.added = ["idna"]
                self.assertEqual((wanted.origin(), dependencies.resolutions(wanted, [], top.parent)), (origin, [lines]))
                self.assertNotEqual(wanted.fingerprint(), before)


class Failures(unittest.TestCase):
    def test_the_first_line_names_the_package_and_the_remedy(self) -> None:
        for lines, output, expected in [
            (["flask==0.12", "psycopg2-binary==2.7.3"], "error: no wheel", r"^psycopg2 2\.7\.3 is too old .* is psycopg2 2\.9\.\d+$"),
            (["other==1 --hash=sha256:00"], "error: Hash mismatch", "^other==1 cannot be installed: its files are not those"),
            (["other==1"], "error: no compiler", "^other==1 cannot be installed: .*\nerror: no compiler$"),
        ]:
            failed = subprocess.CompletedProcess([], 1, "", output)
            with self.subTest(lines), project_with({}) as top, mock.patch.object(dependencies, "uv", return_value=failed):
                with self.assertRaisesRegex(BuildError, expected):
                    dependencies.install(lines, top / "packages")
