"""The decisions of the recipe for native Python packages. Nothing here downloads or compiles."""

import contextlib
import io
import re
import subprocess
import sys
import tarfile
import tempfile
import unittest
import zipfile
from pathlib import Path

from recipes.python_packages import (
    c_libraries,
    catalog,
    cffi_stand_in,
    compiler,
    cryptography,
    distributions,
    extensions,
    linker,
    pyo3,
    tarballs,
)
from recipes.python_packages.__main__ import reporting_failure, suggesting_another_version
from recipes.workshop import BuildError, digest, write_if_changed
from recipes.workshop.files import files_in
from recipes.workshop.report import GO_ONLINE

SHARED_LIBRARY = b"\x00asm\x01\x00\x00\x00\x00\x12\x08dylink.0"


class System(unittest.TestCase):
    def test_the_sources_that_it_shares_with_the_engine_find_their_headers(self) -> None:
        included = {name for source in c_libraries.SYSTEM for name in re.findall(r'#include "(.*)"', source.read_text("utf-8"))}
        self.assertEqual(included, {c_libraries.SYSTEM_HEADER.name})
        self.assertTrue(c_libraries.SYSTEM_HEADER.is_file())


class Versions(unittest.TestCase):
    def test_a_requirement_is_a_name_and_an_exact_version(self) -> None:
        self.assertEqual(catalog.parse("Pydantic_Core==2.41.5"), ("pydantic-core", "2.41.5"))
        self.assertEqual(catalog.parse("jiter==1.0rc1"), ("jiter", "1.0rc1"))
        for text in ["jiter", "jiter>=1", "jiter==1.*", "jiter==", "jiter==1/../x", "jiter==1 --pre", "jiter==1\n"]:
            self.assertIsNone(catalog.parse(text), text)

    def test_every_package_with_known_modules_ships_a_version_with_a_checksum(self) -> None:
        self.assertEqual(set(catalog.shipped()), {name for name, package in catalog.PACKAGES.items() if package.modules})
        for name, version in catalog.shipped().items():
            self.assertRegex(catalog.requirement(name, version), r" --hash=sha256:[0-9a-f]{64}$")
            self.assertEqual(catalog.requirement(name, f"{version}1"), f"{name}=={version}1")

    def test_every_suggested_pydantic_core_has_its_pydantic(self) -> None:
        self.assertEqual(set(catalog.PYDANTIC), {*catalog.PACKAGES["pydantic-core"].tested, catalog.shipped()["pydantic-core"]})

    def test_the_oldest_version_and_all_later_versions_are_attempted(self) -> None:
        for name, package in catalog.PACKAGES.items():
            for version in [package.oldest, package.oldest.removesuffix(".0"), *package.tested, catalog.nearest(name, "9999"), "9999.0b1"]:
                self.assertIsNone(catalog.refusal(name, version), f"{name} {version}")

    def test_the_nearest_version_is_the_smallest_upgrade_or_else_the_newest(self) -> None:
        newest = catalog.shipped()["pydantic-core"]
        for version, expected in [("2.6.3", "2.41.5"), ("2.41.5", "2.41.5"), ("2.46.0.post1", "2.46.5"), ("2.1000.0", newest)]:
            self.assertEqual(catalog.nearest("pydantic-core", version), expected)

    def test_the_failure_of_a_tested_version_suggests_no_other_version(self) -> None:
        self.assertIn("(pydantic 2.13.5)", distributions.unbuildable("error", "pydantic-core", "2.46.0").fix)
        self.assertNotIn("version", distributions.unbuildable("error", "pydantic-core", "2.46.5").fix)

    def test_only_a_failure_of_the_network_suggests_going_online(self) -> None:
        for output, fix in [
            ("Retrying after connection broken\nCould not find a version (from versions: none)", GO_ONLINE),
            ("Could not find a version (from versions: none)", "Use another version"),
            ("Could not find a version (from versions: 0.1.0, 0.4.0)", "Use another version"),
            ("THESE PACKAGES DO NOT MATCH THE HASHES", "Check the mirror"),
        ]:
            self.assertIn(fix, distributions.explain_download(BuildError(output, GO_ONLINE), "jiter", "99.0").fix)


class Linking(unittest.TestCase):
    def test_the_libraries_of_the_engine_are_not_linked_again(self) -> None:
        given = "-flavor wasm --export PyInit_a --stack-first --allow-undefined a.o -l c -lwasi-emulated-mman -l ssl -L c -o a.wasm"
        kept = "--export PyInit_a a.o -lssl -L c -o a.wasm --shared".split()
        self.assertEqual(linker.translate(given.split())[: len(kept)], kept)


class Compiling(unittest.TestCase):
    def test_options_and_directories_of_this_machine_are_dropped(self) -> None:
        given = "-O2 -g -march=native -arch arm64 -Werror -pthread -I/usr/include/python3 -I /build/a -Isrc -L/builder -lrt -lpq -DA=1 a.c"
        self.assertEqual(" ".join(compiler.for_webassembly(given.split(), "/build")), "-O2 -I/build/a -Isrc -lpq -DA=1 a.c")

    def test_functions_in_tables_get_the_parameters_that_cpython_passes(self) -> None:
        code = (
            "@attributes = [%struct.PyGetSetDef { ptr @.str, ptr @one, ptr @set, ptr null, ptr null }]\n"
            "@methods = [%struct.PyMethodDef { ptr @.a, ptr @one, i32 4, ptr null }, %struct.PyMethodDef { ptr @.b, ptr @three, i32 3, }"
            ", %struct.PyMethodDef { ptr @.c, ptr @three, i32 1, ptr null }]\n"
            "define internal range(i32 -1, 1) i32 @set(ptr captures(address, read_provenance) %0, ptr %1) #0 {\n"
            "define internal ptr @one(ptr noundef %0) #0 {\n"
            "declare hidden ptr @three(ptr, ptr, ptr) local_unnamed_addr #1\n"
        )
        adapted = compiler.with_exact_signatures(code)
        for entry in ["ptr @one.with2, ptr @set.with3,", "@.a, ptr @one.with2,", "@.b, ptr @three,", "@.c, ptr @three.with2,"]:
            self.assertIn(entry, adapted)
        self.assertIn("i32 @set.with3(ptr %a0, ptr %a1, ptr %a2) {\n  %result = call i32 @set(ptr %a0, ptr %a1)", adapted)
        self.assertIn("call ptr @three(ptr %a0, ptr %a1, ptr zeroinitializer)", adapted)
        self.assertEqual(adapted.count("define internal ptr @one.with2"), 1)

    def test_a_failure_is_reported_with_the_first_error_of_a_compiler(self) -> None:
        for output, expected in [
            ("a.c:1:2: warning: w\na.c:3:4: fatal error: first\na.c:5:6: error: second\nerror: failed", "a.c:3:4: fatal error: first"),
            ("rust-lld: error: unable to find library -lxml2\nerror: failed", "rust-lld: error: unable to find library -lxml2"),
            ("warning: w\n --> a.rs:1:1\nerror[E0433]: no unix\n  --> b.rs:2:3\nError: failed", "b.rs:2:3: error[E0433]: no unix"),
            ("warning: a-sys@1.0.0: a.c:1:2: fatal error: no b.h\nError: failed", "a.c:1:2: fatal error: no b.h"),
            ("error: failed to run\n  thread 'main' (7) panicked at build.rs:1:2:\n  no libb\nError: failed", "build.rs:1:2: no libb"),
            ("Traceback\nRuntimeError: no cmake\n", "RuntimeError: no cmake"),
            ("Install libxml2 first.\n", "Install libxml2 first."),
        ]:
            self.assertEqual(extensions.first_error(output), expected)

    def test_the_build_requirements_tell_whether_a_package_is_in_rust(self) -> None:
        for requirement, expected in [("maturin>=1,<2", True), ("Setuptools_Rust", True), ("setuptools", False), ("maturin-hook", False)]:
            self.assertEqual(extensions.uses_rust(["wheel", requirement]), expected, requirement)


class WithDirectory(unittest.TestCase):
    def setUp(self) -> None:
        scratch = tempfile.TemporaryDirectory()
        self.addCleanup(scratch.cleanup)
        self.directory = Path(scratch.name)
        self.result = self.directory / "result"


class Distributions(WithDirectory):
    def unpack(self, *names: str) -> None:
        with tarfile.open(self.directory / "a.tar.gz", "w:gz") as archive:
            for name in names:
                archive.addfile(tarfile.TarInfo(name), io.BytesIO())
        distributions.unpack(self.directory / "a.tar.gz", self.result)

    def extract(self, files: dict[str, bytes]) -> None:
        with zipfile.ZipFile(self.directory / "a.whl", "w") as wheel:
            for name, content in files.items():
                wheel.writestr(name, content)
        distributions.extract_modules(self.directory / "a.whl", ["a._a"], self.result)

    def test_unpacking_replaces_the_tree_and_ignores_recorded_times(self) -> None:
        self.unpack("a-1/stale")
        self.unpack("a-1/src/lib.rs")
        self.assertEqual(files_in(self.result), [Path("src/lib.rs")])
        self.assertGreater((self.result / "src/lib.rs").stat().st_mtime, 0)

    def test_unpacking_stays_in_its_directory(self) -> None:
        with self.assertRaisesRegex(BuildError, "outside its directory"):
            self.unpack("a-1/../outside")

    def test_the_topmost_locked_manifest_becomes_a_workspace_once(self) -> None:
        self.unpack("a-1/a/fuzz/Cargo.lock", "a-1/rust/Cargo.lock", "a-1/rust/Cargo.toml")
        for _ in range(2):
            self.assertEqual(distributions.isolate_workspace(self.result), self.result / "rust/Cargo.toml")
        self.assertEqual((self.result / "rust/Cargo.toml").read_text().count("[workspace]"), 1)

    def test_a_package_without_a_lock_file_uses_its_topmost_manifest(self) -> None:
        self.unpack("a-1/a/b/Cargo.toml", "a-1/rust/Cargo.toml")
        self.assertEqual(distributions.isolate_workspace(self.result), self.result / "rust/Cargo.toml")

    def test_the_checksum_of_a_library_covers_exactly_the_unpacked_files(self) -> None:
        self.unpack("a-1/a.c")
        library = tarballs.Tarball("a", "1", upstream="", debian="", files=r"\w+\.c", digest=digest([self.result]))
        self.unpack("a-1/a.c", "a-1/test/b.c")
        library.unpack((self.directory / "a.tar.gz").read_bytes(), self.directory / "repacked")
        self.unpack("a-1/a.c", "a-1/b.c")
        for archive, error in [((self.directory / "a.tar.gz").read_bytes(), "pinned checksum"), (b"<html>", "cannot be read")]:
            self.assertRaisesRegex(BuildError, error, library.unpack, archive, self.directory / "changed")

    def test_modules_get_the_suffix_of_the_engine(self) -> None:
        self.extract({"a/_a.abi3.so": SHARED_LIBRARY, "a/__init__.py": b""})
        self.assertEqual(files_in(self.result), [Path("a/_a.cpython-314-wasm32-wasi.so")])

    def test_a_wheel_must_have_the_expected_modules_for_webassembly(self) -> None:
        with self.assertRaisesRegex(BuildError, "not built as a shared library for WebAssembly"):
            self.extract({"a/_a.so": b"\x7fELF"})
        with self.assertRaisesRegex(BuildError, "the recipe expects"):
            self.extract({"a/_renamed.so": SHARED_LIBRARY})


class Failures(WithDirectory):
    def test_only_a_fault_of_the_source_is_remembered(self) -> None:
        for error, is_kept in [(distributions.unbuildable("a.c:1:1: error", "a", "1"), True), (BuildError("offline", GO_ONLINE), False)]:
            with contextlib.redirect_stderr(io.StringIO()) as said, self.assertRaises(SystemExit), reporting_failure(self.result, "a", "1"):
                raise error
            self.assertIn(f"cannot compile a 1 for WebAssembly: {error}", said.getvalue())
            self.assertEqual(catalog.failure_note(self.result, "a", "1").exists(), is_kept)


class Cryptography(WithDirectory):
    def test_a_missing_anchor_or_file_names_the_nearest_version(self) -> None:
        write_if_changed(self.result / "src/rust/Cargo.toml", "[dependencies]\n")
        for source in [self.result, self.directory / "empty"]:
            with self.assertRaises(BuildError) as caught, suggesting_another_version("cryptography", "999.0.0"):
                cryptography.remove_cffi(source, "999.0.0")
            self.assertIn(f"cryptography {catalog.shipped()['cryptography']}", caught.exception.fix)

    def test_the_stand_in_has_no_optional_feature_and_explains_missing_functions(self) -> None:
        self.assertEqual(cffi_stand_in.lib.Cryptography_HAS_ENGINE, 0)
        with self.assertRaisesRegex(AttributeError, "SSL_new needs cffi"):
            _ = cffi_stand_in.lib.SSL_new


class PyO3(WithDirectory):
    def patch(self, code: str) -> str:
        """Returns what is added to the manifest."""
        original = self.directory / "pyo3" / pyo3.FILE
        write_if_changed(original, code)
        write_if_changed(self.result / "Cargo.toml", "")
        pyo3.patch(self.directory / "pyo3", self.result / "Cargo.toml")
        self.assertEqual(original.read_text(), code)
        return (self.result / "Cargo.toml").read_text()

    def test_unstable_calls_are_replaced_in_a_copy(self) -> None:
        self.assertIn(pyo3.COPY, self.patch(f"{pyo3.UNSTABLE}::from_bytes({pyo3.UNSTABLE}::as_bytes(name))"))
        self.assertNotIn("wasi", (self.result / pyo3.COPY / pyo3.FILE).read_text())

    def test_a_version_without_unstable_calls_is_used_as_it_is(self) -> None:
        self.assertEqual(self.patch(f"#[cfg(test)] use {pyo3.UNSTABLE};"), "")


class WithoutTools(WithDirectory):
    def check(self, requirements: list[str], status: int) -> str:
        command = [sys.executable, "-B", "-m", "recipes.python_packages", f"--work={self.directory}", f"--to={self.result}", *requirements]
        done = subprocess.run(command, cwd=Path(__file__).parents[2], env={"PATH": ""}, capture_output=True, text=True, check=False)
        self.assertEqual(done.returncode, status, done.stderr)
        self.assertNotIn("Traceback", done.stderr)
        return done.stderr

    def test_a_finished_result_needs_no_tool(self) -> None:
        (self.result / "rpds-py-0.30.0").mkdir(parents=True)
        self.assertEqual(self.check(["rpds_py==0.30.0"], 0), "")

    def test_a_missing_tool_names_both_ways_out(self) -> None:
        self.assertRegex(self.check(["rpds-py==0.30.0"], 1), "(?s)Install Rust.*shoal engines install")

    def test_all_requirements_are_checked_before_any_work(self) -> None:
        self.assertIn("pydantic-core 2.41.5 (pydantic 2.12.5)", self.check(["rpds-py==0.30.0", "pydantic-core==2.33.2"], 1))
        self.assertIn("numpy has native code", self.check(["numpy==2.0.0"], 1))
        self.assertIn("Build psycopg2==2.9.13", self.check(["psycopg2-binary==2.9.13"], 1))
        self.assertEqual(files_in(self.directory), [])
