"""Builds the JavaScript engine: engine.wasm.gz and licenses/."""

import gzip
from pathlib import Path

from recipes.workshop import Rust, Workshop, Zig, announce, arguments, main, require, say

from . import sqlite
from .project import LOCK, Project

WHAT = "the JavaScript engine"
CRATES_MEGABYTES = 25


def build(shop: Workshop, result: Path) -> None:
    # Rust links build scripts with `cc`.
    require("cargo", "rustc", "cc")
    rust = Rust(shop)
    announce(WHAT, megabytes=Zig.megabytes(shop) + rust.megabytes() + CRATES_MEGABYTES + sqlite.MEGABYTES, minutes=6)
    zig = Zig(shop)
    project = Project(rust)
    say("  engine")
    project.compile(zig)
    (result / "engine.wasm.gz").write_bytes(gzip.compress(project.component.read_bytes(), mtime=0))
    say("  licenses")
    rust.write_licenses(project.manifest, result / "licenses")
    zig.write_libc_license(result / "licenses")


def run() -> None:
    options = arguments(__doc__).parse_args()
    shop = Workshop(options.work)
    shop.publish(LOCK, options.to, lambda result: build(shop, result))


main(WHAT, run)
