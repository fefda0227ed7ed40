"""The error for a package that cannot be installed."""

import subprocess
import unittest
from unittest import mock

import dependencies
from errors import BuildError
from support import project_with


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
