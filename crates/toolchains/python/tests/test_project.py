"""Where a program starts, and which of its files go into the component."""

import os
import subprocess
import unittest
from pathlib import Path
from unittest import mock

import project
from errors import BuildError
from support import Files, project_with

KEY = "-----BEGIN PRIVATE KEY-----\nMIIEvQIBADAN"
MANIFEST = "apiVersion: shoal.dev/v1"


class Entry(unittest.TestCase):
    def test_names_a_module_and_the_directories_to_search(self) -> None:
        for text, names, module, path in [
            ("app.py", ["app.py"], "app", ["/app"]),
            ("src/app.py", ["src/app.py"], "app", ["/app/src", "/app"]),
            ("shop/api.py:api", ["shop/api.py", "shop/__init__.py"], "shop.api", ["/app"]),
            ("app/__init__.py", ["app/__init__.py"], "app", ["/app"]),
            ("app.main:app", ["app/main.py"], "app.main", ["/app"]),
            ("shop.wsgi:make()", ["src/shop/wsgi.py"], "shop.wsgi", ["/app/src", "/app"]),
        ]:
            with self.subTest(text), project_with(dict.fromkeys(names, "")):
                entry = project.entry_of(text)
                self.assertEqual((entry["module"], entry["path"]), (module, path))

    def test_must_be_a_module_of_the_project(self) -> None:
        for text, said in [("gone:app", "no module"), ("gone.py", "not a file"), ("../up.py", "not a file"), ("a.b.py", "only dot")]:
            with self.subTest(text), project_with({"../up.py": "", "a.b.py": ""}):
                self.assertRaisesRegex(BuildError, said, project.entry_of, text)


class Contents(unittest.TestCase):
    def test_has_what_a_program_may_read(self) -> None:
        cases: list[tuple[str, Files]] = [
            ("data/keep", {".gitignore": "data/*\r\n!data/keep\r\n", "data/keep": ""}),
            ("sub/a.txt", {".gitignore": "*.txt", "sub/.gitignore": "!a.txt", "sub/a.txt": ""}),
            ("a", {".gitignore": "a\\\n!\n[z-a]", "a": ""}),
            ("locale/de.mo", {".gitignore": "*.mo", "locale/de.mo": ""}),
            ("staticfiles/a.css", {".gitignore": "staticfiles/", "staticfiles/a.css": ""}),
            ("instance/", {".gitignore": "instance/", "instance/notes": ""}),
            ("uploads/", {".dockerignore": "uploads", "uploads/photo": ""}),
            ("sub/a.md", {".dockerignore": "*.md", "sub/a.md": ""}),
            ("src/deep/a.py", {".dockerignore": "*\n!src/**/*.py", "src/deep/a.py": ""}),
            ("static/", {"static/.gitkeep": ""}),
            ("static/.well-known/a", {"static/.well-known/a": ""}),
            ("page.wasm", {"page.wasm": b"\0asm\x01\0\0\0"}),
            ("ca.pem", {"ca.pem": "-----BEGIN CERTIFICATE-----\nMIIEvQIBADAN"}),
            ("pem.js", {"pem.js": 'header = "-----BEGIN PRIVATE KEY-----";'}),
            ("common/a.py", {"../.git": "", "../common/a.py": "", "common": Path("../common")}),
        ]
        for name, files in cases:
            with self.subTest(name), project_with(files) as top:
                self.assertIn(name, project.files_of(top, Path("app.wasm"))[0])

    def test_names_what_it_leaves_out(self) -> None:
        cases: list[tuple[str, str, Files]] = [
            ("local.py", ".gitignore", {".gitignore": "local.py".encode("utf-16"), "local.py": ""}),
            ("local.py", ".gitignore", {"../.git/info/exclude": "local.py", "local.py": ""}),
            ("docs", ".dockerignore", {".dockerignore": "# notes\n./docs/ \n", "docs/a": ""}),
            ("sub/a.md", ".dockerignore", {".dockerignore": "**/*.md\n!README.md", "sub/a.md": ""}),
            ("src/a.txt", ".dockerignore", {".dockerignore": "*\n!src/*.py", "src/a.txt": ""}),
            (".env", "hidden", {".env": ""}),
            ("notes", "hidden", {".aws/credentials": "", "notes": Path(".aws/credentials")}),
            ("notes", "outside", {"../notes": "", "notes": Path("../notes")}),
            ("notes", "secrets", {"prod.env": "", "notes": Path("prod.env")}),
            ("prod.ENV", "secrets", {"prod.ENV": ""}),
            ("config/secrets.yml", "secrets", {"config/secrets.yml": ""}),
            ("db.sqlite3-wal", "secrets", {"db.sqlite3-wal": ""}),
            ("tls.pem", "secrets", {"tls.pem": KEY.replace("\n", "\r\n")}),
            ("account.json", "secrets", {"account.json": '{"private_key":"' + KEY.replace("\n", "\\n")}),
            ("staticfiles/a", "secrets", {".gitignore": "staticfiles", "staticfiles/a": KEY}),
            ("a.yaml", "secrets", {"a.yaml": "{kind: Secret, " + MANIFEST}),
            ("a.yaml", "secrets", {"a.yaml": MANIFEST.encode("utf-16")}),
            ("requirements.txt", "secrets", {"requirements.txt": "--index-url https://ci:token@packages.example/simple"}),
            ("fast.so", "native", {"fast.so": ""}),
        ]
        for name, reason, files in cases:
            with self.subTest(files), project_with(files) as top:
                kept, left_out = project.files_of(top, Path("app.wasm"))
                self.assertNotIn(name, kept)
                self.assertIn(reason, left_out[f"/app/{name}"])
                self.assertIn(name, "".join(project.summary(left_out)))

    def test_has_no_trace_of_tools_or_of_other_builds(self) -> None:
        names = ["app.wasm", ".app.wasm.77", "__pycache__/a.pyc", ".ruff_cache/a", "env/pyvenv.cfg"]
        links: Files = {"loop": Path("loop"), "gone": Path("nowhere"), "here": Path(), "up": Path("..")}
        with project_with({**dict.fromkeys(names, ""), "job.wasm": project.COMPONENT_HEADER, **links}) as top:
            self.assertEqual(project.files_of(top, Path("app.wasm")), ({}, {}))

    def test_has_no_ignored_directory_of_tools(self) -> None:
        with project_with({".gitignore": "*", ".cache/a": "", "node_modules/a": "", "env/pyvenv.cfg": "", "media/a": ""}) as top:
            self.assertEqual(list(project.files_of(top, Path("app.wasm"))[0]), ["media/"])

    def test_has_no_source_of_a_secret(self) -> None:
        with project_with({"token": "a", "link": Path("token"), "page": ""}) as top:
            self.assertEqual(list(project.files_of(top, Path("app.wasm"), ["./token"])[0]), ["page"])

    # In a hook, the environment would point git at Shoal's repository.
    @mock.patch.dict(os.environ, {"PATH": os.environ["PATH"]}, clear=True)
    def test_has_what_git_tracks_in_spite_of_a_rule(self) -> None:
        with project_with({".gitignore": "lib/", "lib/tracked.py": "", "lib/other.py": ""}) as top:
            for command in (["init", "--quiet"], ["add", "--force", "lib/tracked.py"]):
                subprocess.run(["git", *command], check=True)
            self.assertEqual(list(project.files_of(top, Path("app.wasm"))[0]), ["lib/", "lib/tracked.py"])
