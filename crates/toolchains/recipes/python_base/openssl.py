"""OpenSSL as static libraries of position-independent code."""

import os
import re
import shutil

from workshop import ARCHIVER, C_FLAGS, CLANG, HERE, TOOLS, WORK, emptied, run, step

CRATE_VERSION = "300.6.1"
DIRECTORY = WORK / "openssl"
PATCH = HERE / "patches/openssl.patch"
LIBRARIES = [DIRECTORY / "libssl.a", DIRECTORY / "libcrypto.a"]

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


def build() -> None:
    step("openssl-source", [CRATE_VERSION, PATCH, *OPTIONS, *C_FLAGS], configure)
    step("openssl", [WORK / "stamps/openssl-source", FAST], make)


def configure() -> None:
    download = emptied(WORK / "downloads/openssl")
    (download / "lib.rs").touch()
    (download / "Cargo.toml").write_text(f"""
        [workspace]
        [package]
        name = "download"
        edition = "2024"
        [lib]
        path = "lib.rs"
        [dependencies]
        openssl-src = "={CRATE_VERSION}"
    """)
    run("cargo", "vendor", "--quiet", "--respect-source-config", directory=download)
    shutil.rmtree(DIRECTORY, ignore_errors=True)
    (download / "vendor/openssl-src/openssl").rename(DIRECTORY)
    run("patch", "--quiet", "--strip=1", "--input", PATCH, directory=DIRECTORY)
    # OpenSSL records the command of its compiler, which therefore must not have a path in it.
    compiler = DIRECTORY / "wasi-clang"
    compiler.write_text(f'#!/bin/sh\nexec {CLANG} {" ".join(C_FLAGS)} "$@"\n')
    compiler.chmod(0o755)
    variables = {"CC": "./wasi-clang", "AR": str(ARCHIVER), "RANLIB": str(TOOLS / "bin/llvm-ranlib-22"), "CFLAGS": "-Os"}
    run("perl", "Configure", *OPTIONS, directory=DIRECTORY, variables=variables)


def make() -> None:
    fast = re.findall(FAST, (DIRECTORY / "Makefile").read_text(), re.MULTILINE)
    for goals in [["build_generated"], ["CFLAGS=-O3", *fast], ["libcrypto.a", "libssl.a"]]:
        run("make", "--silent", f"--jobs={os.cpu_count()}", *goals, directory=DIRECTORY, variables={"SOURCE_DATE_EPOCH": "1"})
