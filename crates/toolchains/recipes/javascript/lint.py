"""Checks the engine's crate. Cargo cannot load it in the repository, which lacks the edited QuickJS."""

import argparse
import sys
from pathlib import Path

from recipes.workshop import BuildError, Rust, Workshop, Zig

from . import quickjs
from .project import LOCK, Project

ACTIONS = "run clippy, print the path of a manifest for cargo-deny, or print the path of the unedited QuickJS for test262"


def run() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--work", type=Path, required=True)
    parser.add_argument("action", choices=["clippy", "manifest", "original"], help=ACTIONS)
    options = parser.parse_args()
    shop = Workshop(options.work)
    with shop.lock(LOCK):
        project = Project(Rust(shop))
        if options.action == "manifest":
            print(project.manifest)
        elif options.action == "original":
            print(project.rust.crate("rquickjs-sys", quickjs.VERSION, quickjs.CHECKSUM))
        else:
            # Unlike `cargo clippy`, this reuses the dependencies of the build. An rlib does not overwrite the component.
            project.compile(Zig(shop), "-Copt-level=0", "-Dwarnings", crate_type="rlib", wrapper="clippy-driver")


try:
    run()
except BuildError as error:
    sys.exit(f"error: {error}")
