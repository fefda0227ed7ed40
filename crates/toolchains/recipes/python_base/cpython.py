"""CPython's headers, and the sources of its modules `_ssl`, `_hashlib` and `_sqlite3`."""

import re
import shutil
from pathlib import Path

from ..workshop import Workshop, edit
from . import releases
from .releases import Release

# The headers must match the CPython in componentize-py, because the modules use internal structures.
HEADERS = Release("3.14.0", "2299dae542d395ce3883aca00d3c910307cd68e0b2f7336098c8e7b7eee9f3e9", ("Include/",))
HEADERS_DIGEST = "cfb5d8ba286989dc8b263058083b42f1b6fc3da9f75554f4cb1c17fbcf2e16e3"

MODULE_PARTS = "_sqlite/ _ssl _hashopenssl clinic/_ssl clinic/_hashopenssl hashlib.h socketmodule.h"

# The modules come from the release in Debian 13, because no stable distribution mirrors the source of CPython 3.14.0.
MODULES = Release(
    "3.13.5",
    "93e583f243454e6e9e4588ca2c2662206ad961659863277afcdb96801647d640",
    ("LICENSE", *(f"Modules/{name}" for name in MODULE_PARTS.split())),
)

# Both archives together have 47 MB. conda-forge's package and index are larger than the archive that they replace.
MEGABYTES = 75

# Adaptations to CPython 3.14, and to an OpenSSL without threads and sockets.
PORT = {
    "Modules/_sqlite/connection.c": {
        '#include "pycore_pyerrors.h"': '#include "pycore_unicodeobject.h"\n{anchor}',
    },
    "Modules/_hashopenssl.c": {
        "#ifndef OPENSSL_THREADS": "#if 0",
        "return _Py_HashBytes(": "return Py_HashBuffer(",
    },
    "Modules/_ssl.c": {
        "#ifndef OPENSSL_THREADS": "#if 0",
        "SSL_set_fd(": 'Py_DECREF(self); PyErr_SetString(PyExc_NotImplementedError, "TLS needs a MemoryBIO on this platform");'
        " return NULL; (void)(",
        # No socket can be wrapped, so `_wrap_socket` gets a type that no socket has.
        "PySocketModule_ImportModuleAndAPI()": "&(PySocketModule_APIObject){.Sock_Type = Py_TYPE(Py_NotImplemented)}",
        'addbool(m, "HAS_SNI", 1);': '{anchor} addbool(m, "HAS_PHA", 1);',
    },
}

SQLITE_FLAGS = [
    # The interpreter has a built-in module with the usual name.
    "-DPyInit__sqlite3=PyInit__shoal_sqlite3",
    # CPython 3.14 has renamed this function.
    "-D_PyImport_GetModuleAttrString=PyImport_ImportModuleAttrString",
    "-DPY_SQLITE_HAVE_SERIALIZE",
]

# Bugs that CPython fixed after 3.13.5.
FIXES = {
    "Modules/_ssl.c": {
        # gh-127330: the errors of recent versions of OpenSSL have no name.
        '"_ssl_data_31.h"': '"error_names.h"',
        # gh-146080: an SNI callback crashes if the SSL object has been collected.
        "error:\n    Py_DECREF(ssl_socket);": "error:\n    Py_XDECREF(ssl_socket);",
        # gh-142516: reference cycles through a socket or a context are never collected.
        "PySSL_clear(PySSLSocket *self)\n{": "{anchor}"
        + "".join(f" Py_CLEAR(self->{field});" for field in ["Socket", "ctx", "owner", "server_hostname"]),
        "Py_XDECREF(self->Socket);": "PySSL_clear(self);",
        "Py_VISIT(self->msg_cb);": "{anchor}"
        + "".join(f" Py_VISIT(self->{field});" for field in ["keylog_filename", "psk_client_callback", "psk_server_callback"]),
    }
}


def headers(shop: Workshop) -> Path:
    """Returns a directory with `Python.h`, configured for WebAssembly."""
    configuration = Path(__file__).with_name("include") / "pyconfig.h"

    def fill(directory: Path) -> None:
        release = releases.fetch(shop, HEADERS, releases.conda_headers(shop, HEADERS, HEADERS_DIGEST))
        shutil.copytree(release / "Include", directory, dirs_exist_ok=True)
        shutil.copyfile(configuration, directory / configuration.name)

    return shop.directory("python-headers", [HEADERS.checksum, configuration], fill)


def copy_modules(shop: Workshop, directory: Path) -> None:
    """Writes `LICENSE` and `Modules/`. The modules also need `error_names.h`."""
    shutil.copytree(releases.fetch(shop, MODULES, releases.debian(shop, MODULES)), directory, dirs_exist_ok=True)
    edit(directory, PORT)
    edit(directory, FIXES)


def error_names(openssl_headers: Path) -> str:
    """The tables for `library` and `reason` of an `SSLError`. CPython's own generator reads a file that the crate omits."""
    text = "\n".join(path.read_text("utf-8") for path in sorted(openssl_headers.rglob("*err.h"))).replace("\\\n", " ")
    libraries = dict(re.findall(r"#\s*define\s+ERR_LIB_(?!OFFSET|MASK)(\w+)\s+(\d+)\b", text))
    reasons = re.findall(r"#\s*define\s+(\w+?)_R_(\w+)\s+(\d+)\b", text)
    lines = [
        "static struct py_ssl_library_code library_codes[] = {",
        *(f'{{"{name}", {number}}},' for name, number in libraries.items()),
        "{NULL}};",
        "static struct py_ssl_error_code error_codes[] = {",
        *(f'{{"{name}", {libraries[library]}, {number}}},' for library, name, number in reasons if library in libraries),
        "{NULL}};",
    ]
    return "\n".join(lines) + "\n"
