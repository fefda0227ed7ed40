"""The sources of CPython, and the names of OpenSSL's errors."""

import hashlib
import io
import tarfile
import tempfile
import unittest
from dataclasses import replace
from pathlib import Path
from unittest import mock

from ..python_base import cpython, releases
from ..workshop import BuildError, Workshop


def broken_mirror(directory: Path) -> None:
    (directory / "incomplete").touch()
    raise BuildError("the mirror is down")


class Releases(unittest.TestCase):
    def setUp(self) -> None:
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.top = Path(directory.name)
        self.archive = self.top / "3.0.0/Python-3.0.0.tar.xz"
        self.archive.parent.mkdir()
        with tarfile.open(self.archive, "w:xz") as archive:
            for name in ["Include/Python.h", "Lib/os.py"]:
                archive.addfile(tarfile.TarInfo(f"Python-3.0.0/{name}"))
        self.release = releases.Release("3.0.0", hashlib.sha256(self.archive.read_bytes()).hexdigest(), ("Include/",))

    def fetch(self, release: releases.Release, *mirrors: releases.Source) -> list[str]:
        with mock.patch.object(releases, "UPSTREAM", self.top.as_uri()), mock.patch("sys.stderr", io.StringIO()):
            result = releases.fetch(Workshop(self.top / "work"), release, mirrors)
        return [str(path.relative_to(result)) for path in result.rglob("*") if path.is_file()]

    def test_a_mirror_is_asked_first(self) -> None:
        self.assertEqual(self.fetch(self.release, lambda directory: (directory / "mirrored").touch()), ["mirrored"])

    def test_upstream_replaces_a_broken_mirror(self) -> None:
        self.assertEqual(self.fetch(self.release, broken_mirror), ["Include/Python.h"])

    def test_a_different_archive_is_rejected(self) -> None:
        with self.assertRaisesRegex(BuildError, "pinned checksum"):
            self.fetch(replace(self.release, checksum="0" * 64))

    def test_the_error_names_every_source(self) -> None:
        self.archive.unlink()
        with self.assertRaisesRegex(BuildError, "the mirror is down\n.*Python-3.0.0.tar.xz"):
            self.fetch(self.release, broken_mirror)


class ErrorNames(unittest.TestCase):
    def test_a_reason_gets_the_number_of_its_library(self) -> None:
        with tempfile.TemporaryDirectory() as directory:
            Path(directory, "err.h").write_text("# define ERR_LIB_MY_STORE 44\n# define ERR_R_INTERNAL 3\n")
            Path(directory, "storeerr.h").write_text("#define MY_STORE_R_BAD_R_VALUE \\\n    107\n")
            entries = [line for line in cpython.error_names(Path(directory)).splitlines() if line.startswith('{"')]
        self.assertEqual(entries, ['{"MY_STORE", 44},', '{"BAD_R_VALUE", 44, 107},'])
