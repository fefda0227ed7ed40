"""The stub modules. Top-level code can declare types and read constants; a call that would do work is refused."""

import errno
import functools
import struct
from types import GenericAlias, ModuleType
from typing import Any, NoReturn

from ..files import locks
from ..patching import replace
from ..refusals import UPSTREAM, refused

LIBRARIES = f"a sandbox cannot load C libraries or access their memory; use a pure Python package, or {UPSTREAM}"
COMPRESSION = f"a sandbox does not have this compression library; use `gzip`, or {UPSTREAM}"
TERMINAL = "a sandbox has no terminal; run interactive commands outside of Shoal"
USERS = f"a sandbox has no users or groups; {UPSTREAM}"

# For each module, the cause and the alternative.
REASONS = {
    "bz2": COMPRESSION,
    "compression.zstd": COMPRESSION,
    "ctypes": LIBRARIES,
    "ctypes.util": LIBRARIES,
    "ctypes.wintypes": LIBRARIES,
    "curses": TERMINAL,
    "fcntl": f"a sandbox has no devices, and only `flock` and `lockf` work on its files; {UPSTREAM}",
    "grp": USERS,
    "lzma": COMPRESSION,
    "mmap": f"a sandbox cannot map files or share memory; read the file, or {UPSTREAM}",
    "pty": TERMINAL,
    "pwd": USERS,
    "readline": TERMINAL,
    "resource": "a sandbox cannot read or change its limits and usage; set `resources` in the manifest",
    "syslog": "a sandbox has no system log; write to `sys.stderr`, which `shoal logs` shows",
    "termios": TERMINAL,
    "tty": TERMINAL,
}

# Constants that top-level code computes with. Flags have the values of Linux.
CONSTANTS: dict[str, dict[str, int]] = {
    "ctypes": {"RTLD_LOCAL": 0, "RTLD_GLOBAL": 256, "DEFAULT_MODE": 0},
    "fcntl": {"LOCK_SH": locks.LOCK_SH, "LOCK_EX": locks.LOCK_EX, "LOCK_NB": locks.LOCK_NB, "LOCK_UN": locks.LOCK_UN}
    | {"FD_CLOEXEC": 1, "F_GETFD": 1, "F_SETFD": 2, "F_GETFL": 3, "F_SETFL": 4},
    "mmap": {"ACCESS_DEFAULT": 0, "ACCESS_READ": 1, "ACCESS_WRITE": 2, "ACCESS_COPY": 3, "PROT_READ": 1, "PROT_WRITE": 2, "PROT_EXEC": 4}
    | {"MAP_SHARED": 1, "MAP_PRIVATE": 2, "MAP_ANON": 32, "MAP_ANONYMOUS": 32, "PAGESIZE": 1 << 16, "ALLOCATIONGRANULARITY": 1 << 16},
    "resource": {"RLIM_INFINITY": -1, "RUSAGE_SELF": 0, "RUSAGE_CHILDREN": -1},
}

# The simple types of ctypes, by their format in `struct`.
C_TYPES = {
    "b": "c_bool c_byte c_char c_int8 c_ubyte c_uint8",
    "h": "c_int16 c_short c_uint16 c_ushort",
    "i": "c_float c_int c_int32 c_uint c_uint32 c_wchar",
    "l": "c_long c_ulong",
    "q": "c_double c_int64 c_longlong c_time_t c_uint64 c_ulonglong",
    "P": "c_char_p c_size_t c_ssize_t c_void_p c_voidp c_wchar_p py_object",
}

# ctypes has only these other names, because programs detect Windows by `hasattr(ctypes, "windll")`.
CTYPES_NAMES = """
    Array BigEndianStructure BigEndianUnion CDLL LittleEndianStructure LittleEndianUnion PyDLL Structure Union _CFuncPtr _Pointer
    _SimpleCData addressof alignment byref c_buffer c_longdouble cast create_string_buffer create_unicode_buffer get_errno memmove
    memoryview_at memset pointer resize set_errno string_at wstring_at
""".split()


class StubType(type):
    """The type of a stub class or function. A stub can be subclassed and used in annotations, but not called."""

    _stub_name: str
    _stub_reason: str

    def __call__(cls, *_: object, **__: object) -> NoReturn:
        # The name is the error's file name, so that the log has one line for all calls with this reason.
        raise refused(OSError(errno.ENOTSUP, f"Not supported: {cls._stub_reason}", cls._stub_name))

    from_address = from_buffer = from_buffer_copy = from_param = in_dll = __call__

    def __mul__(cls, _: int) -> StubType:
        return stub("ctypes", "Array")

    __rmul__ = __mul__

    def __getitem__(cls, parameters: Any) -> GenericAlias:
        return GenericAlias(cls, parameters)


def stub(module: str, name: str, **attributes: object) -> StubType:
    return StubType(name, (), {"__module__": module, "_stub_name": f"{module}.{name}", "_stub_reason": REASONS[module], **attributes})


class Library:
    """`pythonapi`, whose functions can be declared."""

    def __getattr__(self, name: str) -> StubType:
        if name.startswith("_"):
            raise AttributeError(name)
        return vars(self).setdefault(name, stub("ctypes", f"pythonapi.{name}"))  # type: ignore[no-any-return]


class LibraryLoader:
    def __init__(self, library_type: Any) -> None:
        self.LoadLibrary = library_type

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(name)
        try:
            return self.LoadLibrary(name)
        except OSError as failure:
            raise AttributeError(str(failure)) from None

    def __getitem__(self, name: str) -> Any:
        return getattr(self, name)


def sizeof(c_type: Any) -> int:
    size: int = getattr(c_type, "_stub_size", None) or stub("ctypes", "sizeof")()
    return size


def ctypes_members() -> dict[str, Any]:
    members: dict[str, Any] = {name: stub("ctypes", name) for name in CTYPES_NAMES}
    for code, names in C_TYPES.items():
        members |= {name: stub("ctypes", name, _stub_size=struct.calcsize(code)) for name in names.split()}
    for name in ("ARRAY", "CFUNCTYPE", "POINTER", "PYFUNCTYPE"):
        members[name] = lambda *_, name=name, **__: stub("ctypes", name)
    members |= {"cdll": LibraryLoader(members["CDLL"]), "pydll": LibraryLoader(members["PyDLL"]), "LibraryLoader": LibraryLoader}
    return members | {"pythonapi": Library(), "sizeof": sizeof, "ArgumentError": type("ArgumentError", (Exception,), {})}


def member(module: ModuleType, name: str) -> Any:
    if name.startswith("_") or module.__name__ == "ctypes":
        raise AttributeError(f"module {module.__name__!r} has no attribute {name!r}")
    if name == "error":
        return OSError
    value = type(name, (Exception,), {}) if name.endswith("Error") else stub(module.__name__, name)
    setattr(module, name, value)
    return value


def fill(module: ModuleType) -> None:
    members = vars(module)
    members.update(CONSTANTS.get(module.__name__, {}), __getattr__=functools.partial(member, module))
    if module.__name__ == "ctypes":
        members.update(ctypes_members())
    if module.__name__ == "fcntl":
        replace(module, flock=locks.flock, lockf=locks.lockf)
    if module.__name__ == "ctypes.util":
        # As on a system where the library is not installed.
        members["find_library"] = lambda name: None
