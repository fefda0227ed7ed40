"""OpenSSL as static libraries of position-independent code."""

import os
import re
import shlex
import shutil
from pathlib import Path

from ..workshop import Rust, Workshop, Zig, edit, emptied, require
from ..workshop import zig as compiler
from .libraries import C_FLAGS

CRATE_VERSION = "300.6.1"
CRATE_CHECKSUM = "46eb8fb9fb3b61ce1c0f8a026c4c1a0714d3a9e138e7fbde78753ce2babc3846"
MEGABYTES = 8
MINUTES = 4
TOOLS = ("make", "perl")
LIBRARIES = ("libssl.a", "libcrypto.a")

WITHOUT_SYSTEM = "afalgeng asm async autoload-config dgram dso engine http module posix-io secure-memory shared sock threads ui-console"
WITHOUT_PROGRAMS = "apps docs filenames makedepend tests"
WITHOUT_PROTOCOLS = "cmp comp ct dtls nextprotoneg quic srp srtp ssl-trace ssl3 tls1 tls1-method tls1_1 tls1_1-method ts"
WITHOUT_ALGORITHMS = "aria bf camellia cast ec2m gost idea legacy md4 mdc2 rc2 rc4 seed siphash slh-dsa sm2 sm3 sm4 whirlpool"
OPTIONS = [
    "linux-generic32",
    "--prefix=/usr",
    "--openssldir=/etc/ssl",
    # On WASI this is `getentropy`, which is called at the first use of the generator.
    "--with-rand-seed=getrandom",
    "-DNO_SYSLOG",
    "-DOPENSSL_NO_UNIX_SOCK",
    *(f"no-{name}" for name in f"{WITHOUT_SYSTEM} {WITHOUT_PROGRAMS} {WITHOUT_PROTOCOLS} {WITHOUT_ALGORITHMS}".split()),
]

# The objects that are optimized for speed. The others are optimized for size.
FAST = r"^(crypto/(?:aes|blake2|chacha|md5|modes|poly1305|sha)/\S+\.o|\S+-(?:bn_asm|bn_mont|curve25519|scrypt|blake2[bs]_prov)\.o):"

GENERATED = r"^(\S+\.(?:c|h|inc)): (?:\\\s+)?\S+\.in\b"

# A certificate that is missing from a directory must leave no error in the queue, or the next wait of the handshake counts as a failure.
# `stat` cannot detect it, because only `fopen` sees the files.
EDITS = {
    "crypto/x509/by_dir.c": {
        "/* found one. */": '{ FILE *file = fopen(b->data, "r"); if (file == NULL) break; fclose(file); } {anchor}',
    }
}

INPUTS = [CRATE_CHECKSUM, *compiler.INPUTS, *C_FLAGS, *OPTIONS, FAST, repr(EDITS)]


def is_built(shop: Workshop) -> bool:
    return shop.location("openssl", INPUTS).is_dir()


def build(shop: Workshop) -> Path:
    """Returns a directory with `include/`, the libraries and `LICENSE.txt`."""
    tree = shop.work / "openssl-build"

    def fill(result: Path) -> None:
        require(*TOOLS)
        shop.step("openssl-configure", INPUTS, lambda: configure(shop, tree))
        for name in LIBRARIES:
            # An interrupted build can leave a library with only some of its objects.
            (tree / name).unlink(missing_ok=True)
        make(shop, tree, "CFLAGS=-O3", *targets(tree, FAST))
        make(shop, tree, *LIBRARIES)
        shutil.copytree(tree / "include", result / "include", ignore=shutil.ignore_patterns("*.in"))
        for name in [*LIBRARIES, "LICENSE.txt"]:
            shutil.copyfile(tree / name, result / name)

    return shop.directory("openssl", INPUTS, fill)


def configure(shop: Workshop, tree: Path) -> None:
    zig = Zig(shop)
    shutil.copytree(Rust(shop).crate("openssl-src", CRATE_VERSION, CRATE_CHECKSUM) / "openssl", emptied(tree), dirs_exist_ok=True)
    edit(tree, EDITS)
    # OpenSSL records the command of its compiler, which therefore must not contain a path.
    commands = {"CC": [str(zig.cc), *C_FLAGS], "AR": [str(zig.ar), "--format=gnu"], "RANLIB": [str(zig.ranlib)]}
    scripts = {name: f"./wasi-{name.lower()}" for name in commands}
    for name, script in scripts.items():
        (tree / script).write_text(f'#!/bin/sh\nexec {shlex.join(commands[name])} "$@"\n')
        (tree / script).chmod(0o755)
    shop.run("perl", "Configure", *OPTIONS, directory=tree, variables={**scripts, "CFLAGS": "-Os"})
    # Unlike objects, generated sources are not written atomically, so they belong to the step that starts over after an interruption.
    make(shop, tree, "build_generated", "crypto/buildinf.h", *targets(tree, GENERATED))


def targets(tree: Path, pattern: str) -> list[str]:
    return re.findall(pattern, (tree / "Makefile").read_text("utf-8"), re.MULTILINE)


def make(shop: Workshop, tree: Path, *goals: str) -> None:
    shop.run("make", "--silent", f"--jobs={os.cpu_count() or 1}", *goals, directory=tree, variables={"SOURCE_DATE_EPOCH": "1"})
