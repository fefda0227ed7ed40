"""Warnings about packages that are known not to work."""

import runpy
import unittest
from pathlib import Path

import unsupported


class Warnings(unittest.TestCase):
    def test_only_installed_packages_are_named(self) -> None:
        files = [f"/packages/{name}/__init__.py" for name in ("gevent", "flask", "gunicorn/eventlet")]
        self.assertEqual([line.split()[1] for line in unsupported.warnings(files)], ["gevent"])

    def test_init_knows_the_oldest_versions_that_build(self) -> None:
        catalog = runpy.run_path(str(Path(__file__).parents[2] / "recipes/python_packages/catalog.py"))["PACKAGES"]
        oldest = {name: row["below"] for row in unsupported.KNOWN if "below" in row for name in row["packages"] if name in catalog}
        self.assertIn("pillow", oldest)
        self.assertEqual(oldest, {name: catalog[name].oldest for name in oldest})
