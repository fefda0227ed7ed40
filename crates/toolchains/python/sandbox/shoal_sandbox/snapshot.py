"""Runs once, when the engine is built. Its memory is then saved, so nothing here may read a setting or draw a random number."""

import array
import gc
import importlib
import json
import os
import sys

from . import clock, locales, patching
from .files import descriptors, modules, paths
from .files.tree import Directory, add_host_files, disk, host_open
from .net import channels, sockets

# The directories that componentize-py gives the engine: they are named by their position in `--python-path`.
NATIVE = ("/1", "/2")
REPORT = "/3"
NATIVE_SUFFIX = ".cpython-314-wasm32-wasi.so"

# What most programs import, and each sandbox would load again.
PRELOADED = """
    argparse base64 bisect calendar configparser contextvars copy csv dataclasses datetime decimal difflib email.message email.parser
    email.utils encodings.ascii encodings.cp437 encodings.idna encodings.latin_1 encodings.raw_unicode_escape encodings.unicode_escape
    encodings.utf_8_sig fractions gettext glob gzip hashlib hmac html http.client http.cookiejar http.cookies http.server importlib.metadata
    importlib.resources inspect json logging.config mimetypes pathlib pickle pkgutil platform pprint queue secrets shlex shutil string
    tempfile textwrap typing unicodedata urllib.request uuid zipfile _strptime
""".split()

# The builder writes the address and the length of the program's archive into this object.
ARCHIVE_PLACE = bytes(bytearray(8))

# `shoal-memory` returns the address and the length of a page here.
RETURN_AREA = array.array("I", [0, 0])


def prepare() -> None:
    """The standard library is imported after each replacement, since modules keep what they find."""
    importlib.import_module("_shoal")
    standard_library = files_below("/python")
    for directory in filter(os.path.isdir, sys.path):
        disk.top.setdefault(directory.split("/")[1], host_directory(directory))
    for directory in NATIVE:
        for path in files_below(directory):
            modules.linked[path.removeprefix(f"{directory}/").removesuffix(NATIVE_SUFFIX).replace("/", ".")] = path
    for part in (descriptors, paths, modules, channels, sockets, patching, clock, locales):
        part.install()
    for name in ("net.tls", "threads", "futures", "log_queues"):
        importlib.import_module(f"{__package__}.{name}").install()
    for name in (*(f"{__package__}.{part}" for part in ("http.clients", "libc", "program", "compiler")), *PRELOADED):
        importlib.import_module(name)
    fork = importlib.import_module(f"{__package__}.fork")
    fork.install()
    for name in ("sqlite", "files.temporary"):
        importlib.import_module(f"{__package__}.{name}").install()
    sys.meta_path.append(modules.NativeFinder)
    for name in ("importing", "functions"):
        importlib.import_module(f"{__package__}.missing.{name}").install()
    report(standard_library, pid_address=fork.pid.buffer_info()[0])
    gc.collect()
    # The collector then leaves these pages alone, and all sandboxes share them.
    gc.freeze()


def files_below(directory: str) -> list[str]:
    return [f"{parent}/{name}" for parent, _, names in os.walk(directory) if "__pycache__" not in parent for name in names]


def host_directory(path: str) -> Directory:
    directory = Directory()
    add_host_files(directory.entries, path)
    return directory


def report(standard_library: list[str], pid_address: int) -> None:
    """Hands the builder the sources of the standard library, and what it must know about the engine."""
    facts = {
        "archivePlace": id(ARCHIVE_PLACE) + sys.getsizeof(b"") - 1,
        "pidAddress": pid_address,
        "timeZonePointer": importlib.import_module("_shoal").time_zone_pointer(),
        "returnArea": RETURN_AREA.buffer_info()[0],
        "builtIn": sorted({*sys.builtin_module_names, *(name for name in sys.modules if "." not in name)}),
        "standard": sorted(sys.stdlib_module_names),
        "stubs": sorted(importlib.import_module(f"{__package__}.missing.stubs").REASONS),
    }
    with host_open(f"{REPORT}/engine.json", "w") as text:
        json.dump(facts, text)
    with host_open(f"{REPORT}/python.zip", "wb") as file, importlib.import_module("zipfile").ZipFile(file, "w") as archive:
        for path in standard_library:
            with open(path, "rb") as source:
                archive.writestr(path.removeprefix("/python/"), source.read())
