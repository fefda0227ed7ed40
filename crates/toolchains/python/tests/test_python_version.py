"""A project for another version of Python gets a warning."""

import unittest
from pathlib import Path

import python_version
from support import project_with
from usage import Package


class Warnings(unittest.TestCase):
    def test_constraints(self) -> None:
        allowing = [
            ">=3.8",
            ">3.14",
            ">=3.14.2",
            "<=3.14",
            "<4",
            "^3.10",
            "~=3.11",
            "~=3.14.1",
            "3.14",
            "==3.*",
            "!=3.14.1",
            "~2.7 || ^3.6",
            "*",
        ]
        excluding = [">=3.9,<3.14", ">=3.15", "<=3.13.9", "~3.12", "~=3.12.0", "==3.12.*", "3.1", "!=3.14.*", "^2.7"]
        for constraint in [*allowing, *excluding]:
            with self.subTest(constraint):
                self.assertEqual(python_version.allows_engine(constraint), constraint in allowing)

    def test_files_that_select_a_version(self) -> None:
        for name, content in {
            ".python-version": "# pyenv\n{}.1\n",
            "runtime.txt": "python-{}.1",
            ".tool-versions": "nodejs 22.1\npython {}.1",
            "Pipfile": '[requires]\npython_version = "{}"',
            "Dockerfile": "FROM node:22.1\nFROM --platform=linux/amd64 docker.io/python:{}-slim AS run",
            "pyproject.toml": '[project]\nrequires-python = "=={}.*"',
            "api/pyproject.toml": '[tool.poetry.dependencies]\npython = "~{}"',
        }.items():
            with self.subTest(name):
                with project_with({name: content.format("3.14")}) as top:
                    self.assertEqual(python_version.project_warnings(top, Path("api")), [])
                with project_with({name: content.format("3.12")}) as top:
                    [warning] = python_version.project_warnings(top, Path("api"))
                    self.assertRegex(warning, f"{name} asks for Python .*3.12.*, but the program runs on Python 3.14")

    def test_packages_that_are_too_old(self) -> None:
        for name, version, count in [("django", "5.1.15", 1), ("django", "5.2", 0), ("sqlalchemy", "2.0.23", 1), ("six", "1.0", 0)]:
            with self.subTest(name):
                self.assertEqual(len(python_version.package_warnings({name: Package(version=version, names=[], uses=[])})), count)
