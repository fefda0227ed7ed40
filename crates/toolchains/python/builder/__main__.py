"""`shoal componentize` for Python. The engine gets the files of the program and of its packages, and none of them runs."""

import json
import os
import sys
from pathlib import Path

import archive
import component
import dependencies
import engine
import imports
import native
import needs
import project
import python_version
import requirements
import unsupported
import usage
from errors import BuildError

# Above this a build names the largest files, since each sandbox counts them as memory.
PROJECT_BYTES_USUAL = 16 << 20


def componentize(entry_text: str, target: Path, preloads: bool, added: list[str], private_files: list[str]) -> None:
    entry = project.entry_of(entry_text)
    target.parent.mkdir(parents=True, exist_ok=True)
    files, left_out = project.files_of(Path.cwd(), target, private_files)
    for line in project.summary(left_out):
        print(line, file=sys.stderr)
    entry_directory = Path(entry["file"].removeprefix("/app/")).parent
    # Before the installation, whose failure this may explain.
    for line in python_version.project_warnings(Path.cwd(), entry_directory):
        print(line, file=sys.stderr)
    packages = dependencies.installed(Path.cwd(), entry_directory, added)
    for line in [*python_version.package_warnings(packages.notes["installed"]), *unsupported.warnings(packages.modules)]:
        print(line, file=sys.stderr)
    compiled, unused = packages.notes["compiled"], usage.unused(packages.notes["installed"], files)
    required = needs.required_modules(files, packages.modules, compiled)
    versions, reasons = native.support(compiled, required, unused, packages.notes["hashes"])
    own = archive.pack("app", requirements.own_metadata(Path.cwd()) | files, {"entry": entry, "leftOut": left_out, "native": reasons})
    standard = archive.Layer.load(engine.STANDARD_LIBRARY)
    imports.Program(entry["path"], [own, standard, packages], reasons, left_out).check(entry["module"])
    if len(own.data) > PROJECT_BYTES_USUAL:
        largest = ", ".join(sorted(files, key=lambda name: len(files[name]), reverse=True)[:3])
        print(f"warning: the project adds {len(own.data) >> 20} MiB to each sandbox; most of all {largest}", file=sys.stderr)
    # After the checks, because a first build of a native package takes minutes.
    modules = native.build(versions)
    preloads = preloads and native.can_preload(modules)
    linked = engine.linked(modules)
    layers = standard.data + packages.data + own.data
    built = component.with_archive((linked / "engine.wasm").read_bytes(), engine.facts(linked)["archivePlace"], layers, preloads)
    # `shoal dev` must not see half of the file.
    aside = target.with_name(f".{target.name}.{os.getpid()}")
    aside.write_bytes(built)
    aside.replace(target)


def main() -> None:
    try:
        if sys.argv[1] == "--set-up":
            archive.pack("python", engine.standard_library(), {}, keeps_sources=False).save(engine.STANDARD_LIBRARY)
        else:
            order = json.loads(sys.argv[1])
            componentize(order["entry"], Path(order["to"]), order["preload"], order["packages"], order["private_files"])
    except (BuildError, OSError) as error:
        sys.exit(f"error: {error}")
    except KeyboardInterrupt:
        sys.exit(130)


main()
