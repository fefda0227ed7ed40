"""Installs the packages of a project for the Python of the engine. Their compiled modules are for Linux, and are left out."""

import functools
import hashlib
import importlib.metadata
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import archive
import engine
import native
import requirements
import substitutes
import usage
from errors import BuildError
from recipes.python_packages import catalog

TARGET = ["--python-version", "3.14", "--python-platform", "x86_64-manylinux_2_34"]

# For compilers, translators and editors.
UNUSED = re.compile(r"^bin/|__pycache__/|\.(so|so\.[\d.]+|dylib|pyd|a|c|h|cpp|pyx|pxd|pyi|po)$|\.dist-info/(direct_url.json|RECORD|sboms/)")

# Lists often name them, though they have no wheel for Linux and nothing that a sandbox could run. With the module of each.
WITHOUT_WHEELS = {
    "mysqlclient": "MySQLdb",
    "uwsgi": "uwsgi",
    "pywin32": "win32api",
    "pywinpty": "winpty",
    "twisted-iocpsupport": "twisted_iocpsupport",
}


def installed(project: Path, entry_directory: Path, added: list[str]) -> archive.Layer:
    wanted = requirements.of(project, entry_directory)
    wanted.added = added
    fingerprint = wanted.fingerprint()
    text = wanted.text().lower().replace("_", "-")
    excluded = [name for name in WITHOUT_WHEELS if re.search(rf"^[^#\n]*?(?<![\w-]){name}(?![\w-])", text, re.MULTILINE)]
    for name in excluded:
        print(f"not installed: {native.why_unsupported(name)}", file=sys.stderr)
    kept = engine.TOOLS / "packages" / hashlib.sha256(repr(fingerprint).encode()).hexdigest()
    if fingerprint is not None and kept.exists():
        return archive.Layer.load(kept)
    with tempfile.TemporaryDirectory() as scratch:
        directory = Path(scratch, "packages")
        directory.mkdir()
        if wanted.origin():
            print(f"installing the packages of {wanted.origin()}", file=sys.stderr)
            install_first(resolutions(wanted, excluded, Path(scratch)), wanted, directory)
        names = [str(path.relative_to(directory)) for path in directory.rglob("*") if path.is_file()]
        files = {name: (directory / name).read_bytes() for name in names if not UNUSED.search(name)}
        compiled = {WITHOUT_WHEELS[name]: (name, "") for name in excluded} | compiled_modules(directory)
        notes = {"compiled": substitutes.renamed(compiled), "installed": usage.describe(directory), "hashes": wanted.hashes}
        layer = archive.pack("packages", substitutes.renamed(files), notes)
    if fingerprint is not None:
        layer.save(kept)
    return layer


@functools.cache
def environment() -> dict[str, str]:
    """With the indexes and authorities that pip is set up for, so that a private package is not looked for in public."""
    # Without `-I`, a module of the project would run in place of one that pip imports.
    listed = subprocess.run([sys.executable, "-I", "-m", "pip", "config", "list"], capture_output=True, text=True, check=False).stdout
    settings = dict(re.findall(r"^(?:global|install|:env:)\.([\w-]+)='(.*)'$", listed, re.MULTILINE))
    names = {"index-url": "UV_INDEX_URL", "extra-index-url": "UV_EXTRA_INDEX_URL", "cert": "SSL_CERT_FILE"}
    return {names[name]: value.replace("\\n", " ").strip() for name, value in settings.items() if name in names} | dict(os.environ)


def uv(*arguments: object) -> subprocess.CompletedProcess[str]:
    command = [str(engine.PROGRAMS / "uv"), "--quiet", "--system-certs", "--no-python-downloads", "pip", *map(str, arguments)]
    return subprocess.run([*command, "--python", sys.executable], env=environment(), capture_output=True, text=True, check=False)


def resolutions(wanted: requirements.Requirements, excluded: list[str], scratch: Path) -> list[list[str]]:
    """The lines of a requirements file with every package: first with the preferred native packages, then without that preference."""
    lines = [*(wanted.lines or []), *wanted.added]
    sources = [wanted.file] if wanted.file and wanted.lines is None else []
    sources += [scratch / "requirements.txt"] if lines or not sources else []
    (scratch / "requirements.txt").write_text("\n".join(lines), "utf-8")
    (scratch / "excluded.txt").write_text("\n".join([*excluded, *substitutes.NOT_RESOLVED]))

    def attempt(pins: list[str]) -> subprocess.CompletedProcess[str]:
        (scratch / "constraints.txt").write_text("\n".join([*wanted.pins, *pins]))
        options = ["--no-header", "--no-annotate", "--emit-index-url", "--emit-find-links", "--constraint", scratch / "constraints.txt"]
        return uv("compile", *sources, *TARGET, *options, "--excludes", scratch / "excluded.txt")

    def constrained(versions: native.Versions) -> list[str] | None:
        resolved = attempt([f"{name}=={version}" for name, version in versions.items()])
        return None if resolved.returncode else lines_of(resolved.stdout)

    if (resolved := attempt([])).returncode:
        advice = "\nexact versions come from the lock file; if it is out of date, lock the project again" if wanted.pins else ""
        raise BuildError(f"the packages of {wanted.origin()} cannot be resolved for Python 3.14:\n{resolved.stderr.rstrip()}{advice}")
    newest = lines_of(resolved.stdout)
    preferred = native.preferred(newest, constrained)
    return [newest] if preferred == newest else [preferred, newest]


def lines_of(resolution: str) -> list[str]:
    """Omits the project itself, whose files are in the component anyway."""
    lines = [line.removeprefix("-e ") for line in resolution.splitlines() if line]
    return [line for line in lines if line not in (".", Path.cwd().as_uri())]


def install_first(choices: list[list[str]], wanted: requirements.Requirements, directory: Path) -> None:
    """Installs the first resolution that can be installed."""
    for lines in choices:
        try:
            return install([wanted.with_hashes(line) for line in substitutes.installable(lines)], directory)
        except BuildError:
            if lines is choices[-1]:
                raise
            shutil.rmtree(directory)
            directory.mkdir()


def install(lines: list[str], directory: Path) -> None:
    options, packages = [line for line in lines if line.startswith("-")], [line for line in lines if not line.startswith("-")]
    listing = directory.with_name("resolved.txt")

    def attempt(some: list[str], *target: str) -> subprocess.CompletedProcess[str]:
        listing.write_text("\n".join([*options, *some]))
        return uv("install", "--no-deps", "--link-mode=copy", "--target", directory, "--requirement", listing, *target)

    local = [package for package in packages if requirements.LOCAL_PACKAGE.search(package)]
    packages = [package for package in packages if package not in local]
    # The installer would take the wheel of an earlier build, since it notices only a change of pyproject.toml.
    if local and attempt(local, "--refresh", *TARGET).returncode and (built := attempt(local, "--refresh")).returncode:
        raise BuildError(f"{', '.join(local)} cannot be installed\n{built.stderr.rstrip()}")
    if not packages or not attempt(packages, *TARGET, "--only-binary=:all:").returncode:
        return
    # An older release has no wheel for Python 3.14. Any other has the same sources, and the last resort is to build one.
    # Those that are known to be too old come first, because building the others can take minutes.
    for package in sorted(packages, key=lambda package: not why_too_old(package)):
        older = [["--python-version", f"3.{minor}", *TARGET[2:], "--only-binary=:all:"] for minor in range(14, 7, -1)]
        if all(attempt([package], *target).returncode for target in older) and (built := attempt([package])).returncode:
            raise BuildError(why_not_installed(package, built.stderr))


def why_too_old(line: str) -> str | None:
    if not (pinned := requirements.PINNED.match(line)):
        return None
    name = catalog.SOURCES.get(pinned[1], pinned[1])
    return catalog.refusal(name, pinned[2]) if name in catalog.PACKAGES else None


def why_not_installed(line: str, output: str) -> str:
    """`output` is the error of the installer."""
    if reason := why_too_old(line):
        return reason
    is_other_file = "Hash mismatch" in output
    advice = "its files are not those that the project has locked" if is_other_file else native.advice(line.partition("==")[0])
    return f"{line.partition(' --hash')[0]} cannot be installed: {advice}\n{output.rstrip()}"


def compiled_modules(directory: Path) -> dict[str, tuple[str, str]]:
    """The name and the version of the package of each compiled module."""
    owners = {}
    for package in sorted(importlib.metadata.distributions(path=[str(directory)]), key=lambda package: package.name):
        name = re.sub("[-_.]+", "-", package.name).lower()
        for file in (file for file in package.files or [] if file.suffix == ".so"):
            module = ".".join([*file.parts[:-1], file.name.partition(".")[0]])
            owners[module] = (name, package.version)
    return owners
