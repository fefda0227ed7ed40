"""Warnings about packages that are known not to work."""

import unittest

import unsupported


class Warnings(unittest.TestCase):
    def test_only_installed_packages_are_named(self) -> None:
        files = [f"/packages/{name}/__init__.py" for name in ("gevent", "flask", "gunicorn/eventlet")]
        self.assertEqual([line.split()[1] for line in unsupported.warnings(files)], ["gevent"])
