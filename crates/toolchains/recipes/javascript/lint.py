"""Checks the engine's crate. Cargo cannot load it in the repository, which lacks the edited QuickJS."""

import argparse
import sys
from pathlib import Path

from recipes.workshop import BuildError, Rust, Workshop, Zig

from .project import LOCK, Project


def run() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--work", type=Path, required=True)
    parser.add_argument("action", choices=["clippy", "manifest"], help="run clippy, or print the path of a manifest for cargo-deny")
    options = parser.parse_args()
    shop = Workshop(options.work)
    with shop.lock(LOCK):
        project = Project(Rust(shop))
        if options.action == "manifest":
            print(project.manifest)
        else:
            # Unlike `cargo clippy`, this reuses the dependencies of the build. An rlib does not overwrite the component.
            project.compile(Zig(shop), "-Copt-level=0", "-Dwarnings", crate_type="rlib", wrapper="clippy-driver")


try:
    run()
except BuildError as error:
    sys.exit(f"error: {error}")
