"""Tests of the work directory. Recipes run as real processes, and their registries are local directories."""

import hashlib
import json
import os
import subprocess
import sys
import tempfile
import textwrap
import unittest
import zipfile
from pathlib import Path

from recipes.workshop import BuildError, digest, edit, synchronize, write_if_changed

SOURCES = Path(__file__).resolve().parents[2]

RECIPE = """
import sys
from pathlib import Path
from recipes.workshop import *
options = arguments(None).parse_args()
shop = Workshop(options.work)
def fill(result):
{body}
main("the sample", lambda: shop.publish("sample", options.to, fill))
"""

# The second step waits until the standard input is closed.
TWO_STEPS = """
    (result / "file").open("x").close()
    shop.step("first", ["1"], lambda: None)
    shop.step("second", ["1"], sys.stdin.read)
"""


class Case(unittest.TestCase):
    def setUp(self) -> None:
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.root = Path(directory.name).resolve()
        self.result = self.root / "result"
        self.variables = {"PIP_NO_INDEX": "1", "PIP_FIND_LINKS": str(self.root)}
        self.variables |= {"CARGO_NET_OFFLINE": "true", "CARGO_HOME": str(self.root / "cargo")}

    def start_python(self, *options: str) -> subprocess.Popen[str]:
        command = [sys.executable, "-B", *options, f"--work={self.root}/work", f"--to={self.result}"]
        environment = os.environ | self.variables
        process = subprocess.Popen(command, cwd=SOURCES, env=environment, stdin=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
        self.addCleanup(process.__exit__, None, None, None)
        self.addCleanup(process.kill)
        return process

    def start(self, body: str) -> subprocess.Popen[str]:
        return self.start_python("-c", RECIPE.format(body=textwrap.indent(textwrap.dedent(body), "    ")))

    def wait_for(self, process: subprocess.Popen[str], text: str) -> None:
        self.assertTrue(any(text in line for line in process.stderr or []), f"the recipe ended without {text!r}")

    def finish(self, process: subprocess.Popen[str], status: int = 0) -> str:
        """Returns the remaining messages."""
        assert process.stdin and process.stderr
        process.stdin.close()
        messages: str = process.stderr.read()
        self.assertEqual(process.wait(), status, messages)
        self.assertEqual(self.result.exists(), status == 0)
        self.assertNotIn("Traceback", messages)
        return messages

    def assert_fails(self, process: subprocess.Popen[str], *texts: str) -> None:
        error = self.finish(process, 1).partition("error: cannot build")[2]
        for text in [*texts, "shoal engines install"]:
            self.assertIn(text, error)


class Steps(Case):
    def test_a_killed_build_resumes_at_the_unfinished_step(self) -> None:
        killed = self.start(TWO_STEPS)
        self.wait_for(killed, "second")
        killed.kill()
        self.finish(killed, -9)
        self.assertEqual(self.finish(self.start(TWO_STEPS)).split(), ["second"])

    def test_a_terminated_build_says_that_it_can_continue(self) -> None:
        process = self.start("shop.run('sh', '-c', 'kill $PPID')")
        self.assertIn("next build continues", self.finish(process, 130))

    def test_the_second_of_two_builds_waits_and_builds_nothing(self) -> None:
        first = self.start(TWO_STEPS)
        self.wait_for(first, "second")
        second = self.start("raise BuildError('built twice')")
        self.wait_for(second, "waiting for another build")
        self.assertFalse(self.result.exists())
        self.finish(first)
        self.assertEqual(self.finish(second), "")
        self.assertEqual(os.listdir(self.result), ["file"])

    def test_a_result_that_is_installed_during_the_build_is_kept(self) -> None:
        process = self.start(TWO_STEPS)
        self.wait_for(process, "second")
        write_if_changed(self.result / "installed", "")
        self.finish(process)
        self.assertEqual(os.listdir(self.result), ["installed"])
        self.assertEqual(sorted(os.listdir(self.root)), ["result", "work"])

    def test_a_command_that_outlives_its_recipe_keeps_the_lock(self) -> None:
        os.mkfifo(self.root / "pipe")
        killed = self.start("shop.run('cat', '../pipe')")
        with (self.root / "pipe").open("w"):
            killed.kill()
            killed.wait()
            second = self.start("pass")
            self.wait_for(second, "waiting for another build")
        self.finish(second)

    def test_a_step_repeats_only_when_its_inputs_change(self) -> None:
        messages = self.finish(self.start("for value in 'aaba': shop.step('step', [value], lambda: say(value))"))
        self.assertEqual(messages.split(), ["step", "a", "step", "b", "step", "a"])

    def test_a_failed_step_invalidates_its_earlier_result(self) -> None:
        earlier = "shop.step('step', ['a'], lambda: None)"
        failing = "shop.step('step', ['b'], lambda: shop.run('sh', '-c', 'echo syntax error >&2; exit 3'))"
        self.assert_fails(self.start(f"{earlier}; {failing}"), "status 3", "syntax error")
        self.assertEqual(self.finish(self.start(earlier)).split(), ["step"])

    def test_commands_get_mirrors_but_not_the_build_settings_of_the_caller(self) -> None:
        kept = {"CARGO_BUILD_JOBS", "CARGO_HTTP_PROXY", "PIP_INDEX_URL", "RUSTUP_DIST_SERVER"}
        ignored = {"CARGO_PROFILE_RELEASE_LTO", "CARGO_TARGET_DIR", "CFLAGS", "RUSTC_WORKSPACE_WRAPPER", "RUSTFLAGS"}
        self.variables |= dict.fromkeys(kept | ignored, "1")
        names = {line.removesuffix("=1") for line in self.finish(self.start("say(shop.run('env'))")).splitlines()}
        self.assertEqual(names & (kept | ignored), kept)


class Downloads(Case):
    def test_a_wheel_must_be_available_and_have_the_checksum(self) -> None:
        body = "shop.wheel('sample==1', ['{}'], result)"
        self.assert_fails(self.start(body.format("0" * 64)), "Connect to the network")
        wheel = self.root / "sample-1-py3-none-any.whl"
        with zipfile.ZipFile(wheel, "w") as archive:
            archive.writestr("sample-1.dist-info/METADATA", "Metadata-Version: 2.1\nName: sample\nVersion: 1\n")
            archive.writestr("sample-1.dist-info/WHEEL", "Wheel-Version: 1.0\n")
        self.assert_fails(self.start(body.format("0" * 64)), "pinned checksum")
        self.finish(self.start(body.format(hashlib.sha256(wheel.read_bytes()).hexdigest())))
        self.assertTrue((self.result / wheel.name).is_file())

    def test_a_crate_must_be_available_and_have_the_checksum(self) -> None:
        body = "synchronize(Rust(shop).crate('sample', '1.0.0', '{}'), result)"
        self.assert_fails(self.start(body.format("1" * 64)), "Connect to the network")
        files = {
            "cargo/config.toml": 'source.crates-io.replace-with = "mirror"\nsource.mirror.directory = "mirror"',
            "mirror/sample/Cargo.toml": 'package = { name = "sample", version = "1.0.0" }',
            "mirror/sample/.cargo-checksum.json": json.dumps({"files": {}, "package": "1" * 64}),
            "mirror/sample/src/lib.rs": "",
        }
        for name, text in files.items():
            write_if_changed(self.root / name, text)
        self.assert_fails(self.start(body.format("0" * 64)), "pinned checksum")
        self.finish(self.start(body.format("1" * 64)))
        self.assertTrue((self.result / "src/lib.rs").is_file())


class Tools(Case):
    def setUp(self) -> None:
        super().setUp()
        self.variables["PATH"] = str(self.root / "bin")

    def add_tool(self, name: str, script: str) -> None:
        write_if_changed(self.root / "bin" / name, f"#!/bin/sh\n{script}\n")
        (self.root / "bin" / name).chmod(0o755)

    def add_rust(self, version: str) -> None:
        self.add_tool("cargo", "")
        self.add_tool("rustc", f"if [ $1 = -vV ]; then echo 'host: any\nrelease: {version}'; else echo '{self.root}'; fi")

    def test_one_error_names_all_missing_tools(self) -> None:
        self.assert_fails(self.start_python("-m", "recipes.javascript"), "cargo, rustc, cc", "rustup", "build-essential")

    def test_an_existing_result_needs_no_tool(self) -> None:
        self.result.mkdir()
        self.assertEqual(self.finish(self.start_python("-m", "recipes.javascript")), "")

    def test_an_old_rust_is_rejected(self) -> None:
        self.add_rust("1.85.0")
        self.assert_fails(self.start("Rust(shop)"), "this is Rust 1.85.0", "rustup update")

    def test_rustup_installs_a_missing_target(self) -> None:
        body = "Rust(shop).install_target()"
        self.add_rust("1.200.0-nightly")
        self.assert_fails(self.start(body), "lacks the target wasm32-wasip2")
        self.add_tool("rustup", "exit 1")
        self.assert_fails(self.start(body), "Connect to the network")
        (self.root / "lib/rustlib/wasm32-wasip2/lib").mkdir(parents=True)
        self.add_tool("rustup", ": > ../lib/rustlib/$3/lib/libstd-0.rlib")
        self.finish(self.start(body))


class Files(Case):
    def test_an_anchor_must_occur_exactly_once(self) -> None:
        (self.root / "file").write_text("a b b")
        for anchor, count in [("b", 2), ("c", 0)]:
            with self.assertRaisesRegex(BuildError, f"{count} times"):
                edit(self.root, {"file": {anchor: ""}})
        edit(self.root, {"file": {"a": "{ {anchor} }"}})
        self.assertEqual((self.root / "file").read_text(), "{ a } b b")

    def test_a_copy_has_the_same_digest_and_keeps_unchanged_files(self) -> None:
        for name, text in {"from/same": "", "from/changed": "new", "to/same": "", "to/changed": "old", "to/removed": ""}.items():
            write_if_changed(self.root / name, text)
        source, copy = self.root / "from", self.root / "to"
        os.utime(copy / "same", (1, 1))
        self.assertNotEqual(digest([source]), digest([copy]))
        synchronize(source, copy)
        self.assertEqual(digest([source]), digest([copy]))
        self.assertEqual((copy / "same").stat().st_mtime, 1)
