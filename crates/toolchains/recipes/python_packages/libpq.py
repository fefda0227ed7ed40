"""PostgreSQL's client library. It is a shared library, because both modules of psycopg 3 use the same connections."""

import re
import shutil
from pathlib import Path

from ..python_base import openssl
from ..python_base.libraries import SUFFIX, definitions, link
from ..workshop import Argument, edit, write_if_changed
from .c_libraries import SOURCES, Toolchain

VERSION = "19.0"
VERSION_NUMBER = 190000
CRATE = ("pq-src", "0.3.15", "08d29f57f03d6de963083c65bbe24f94353f6046bb206b0a1df4adbe1e4aeb8d")

FILES = {
    "interfaces/libpq": "fe-* libpq-events pqexpbuffer",
    "common": "base64 cryptohash_openssl encnames hmac_openssl ip jsonapi link-canary md5_common pg_prng saslprep scram-common string"
    " unicode_norm wchar",
    "port": "chklocale inet_net_ntop noblock pg_bitutils pg_strong_random pgstrcasecmp snprintf strerror timingsafe_bcmp",
}
HEADERS = {"interfaces/libpq": ("libpq-fe.h", "libpq-events.h"), "include": ("postgres_ext.h", "libpq/libpq-fs.h")}
PUBLIC = re.compile(r"PQ\w+|lo_\w+|pg_(char_to_encoding|encoding_to_char|valid_server_encoding\w*)")

NO_UNIX_SOCKETS = "a sandbox has no Unix sockets; name the host of the connection"

EDITS = {
    "interfaces/libpq/fe-connect.c": {
        # `additions.c` has the new function.
        "\nPQconnectPoll(PGconn *conn)": "\nestablish_connection(PGconn *conn)",
        # libpq would copy the address into a `sockaddr_storage`, which is too small for a path on WASI.
        "hint.ai_family = AF_UNIX;": f'libpq_append_conn_error(conn, "{NO_UNIX_SOCKETS}"); goto keep_going;',
        # A stream of the sandbox has no descriptor.
        "fstat(fileno(fp), &stat_buf)": "stat(pgpassfile, &stat_buf)",
    },
    "interfaces/libpq/fe-auth.c": {
        '"local user with ID %ld does not exist", (long) user_id': '"a sandbox has no user name; name the user of the connection"',
    },
}

VERSIONS = f'#define PG_VERSION "{VERSION}"\n#define PG_VERSION_NUM {VERSION_NUMBER}\n#define PG_MAJORVERSION "{VERSION[:2]}"\n'

PG_CONFIG = f"""#!/bin/sh
case "$1" in
--includedir*) echo "${{0%/bin/*}}/include" ;;
--libdir) echo "${{0%/bin/*}}/lib" ;;
--version) echo "PostgreSQL {VERSION}" ;;
esac
"""


def build(tools: Toolchain) -> Path:
    ssl = openssl.build(tools.shop)
    system = tools.system()
    inputs: list[Argument] = [Path(__file__), SOURCES / "libpq", ssl.name, Path(system[0])]
    return tools.library("libpq", inputs, lambda directory: fill(tools, directory, ssl))


def fill(tools: Toolchain, result: Path, ssl: Path) -> None:
    crate = tools.rust.crate(*CRATE)
    tree = Path(shutil.copytree(crate / "source/src", result / "source"))
    edit(tree, EDITS)
    write_if_changed(result / "include/pg_config.h", VERSIONS)
    sources = [file for part, names in FILES.items() for name in names.split() for file in sorted(tree.glob(f"{part}/{name}.c"))]
    directories = [SOURCES / "libpq", crate / "additional_include", tree / "include", tree / "interfaces/libpq", ssl / "include"]
    flags = ["-Os", "-fwrapv", "-fno-strict-aliasing", f"-include{result}/include/pg_config.h", *(f"-I{path}" for path in directories)]
    flags += ["-D_GNU_SOURCE", "-DFRONTEND", "-DJSONAPI_USE_PQEXPBUFFER", "-DUSE_OPENSSL"]
    archive = tools.archive(tree / "libpq.a", [*sources, SOURCES / "libpq/additions.c"], flags)
    inputs: list[Argument] = [archive, *(ssl / name for name in openssl.LIBRARIES), *tools.system(), "--wrap=X509_get_default_cert_file"]
    # It is named like a module only so that componentize-py finds it.
    link(tools.rust, result / f"modules/_libpq{SUFFIX}", inputs, filter(PUBLIC.fullmatch, definitions(archive)))

    for part, names in HEADERS.items():
        for name in names:
            write_if_changed(result / "include" / name, (tree / part / name).read_bytes())
    # Drivers ask the linker for these. With empty archives, their calls become imports from the shared library.
    for name in ("pq", "ssl", "crypto"):
        tools.archive(result / f"lib/lib{name}.a", [])
    write_if_changed(result / "bin/pg_config", PG_CONFIG)
    (result / "bin/pg_config").chmod(0o755)
    # The crate omits the file COPYRIGHT.
    notice = (tree / "interfaces/libpq/libpq-fe.h").read_text("utf-8").partition("*/")[0]
    write_if_changed(result / "licenses/libpq.txt", f"libpq {VERSION}, under the PostgreSQL License (SPDX: PostgreSQL)\n\n{notice}*/\n")
    shutil.copyfile(ssl / "LICENSE.txt", result / "licenses/openssl.txt")
    shutil.rmtree(tree)
