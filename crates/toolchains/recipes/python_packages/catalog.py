"""What is known about packages and their versions. The builder of Python components reads this module too."""

import re
from dataclasses import dataclass
from pathlib import Path

SHIPPED = Path(__file__).with_name("shipped.txt")
REQUIREMENT = re.compile(r"([a-z0-9][\w.-]*)==(\d[a-z0-9.+]*)", re.ASCII | re.IGNORECASE)


@dataclass(frozen=True)
class Package:
    # Known for the packages of the engine archive. Other packages have the modules that their build yields.
    modules: tuple[str, ...]
    # This release and all later releases are attempted, though not all are tested. Earlier releases predate CPython 3.14 or a C library
    # of the recipe. On a 32-bit target, CPython 3.14 needs PyO3 0.25.1, and pydantic 2.12.
    oldest: str
    # The download of the source distribution and its crates, and the duration of the build.
    megabytes: int
    minutes: int
    # The versions that are known to work, besides the shipped version.
    tested: tuple[str, ...] = ()


# A project that installs one of these packages gets its native code, because frameworks import them by name or inside `try`.
PACKAGES = {
    "argon2-cffi-bindings": Package((), oldest="21.2.0", megabytes=2, minutes=1, tested=("26.2.0",)),
    "asyncpg": Package((), oldest="0.30.0", megabytes=6, minutes=2, tested=("0.32.0",)),
    "bcrypt": Package(("bcrypt._bcrypt",), oldest="5.0.0", megabytes=5, minutes=1),
    "cryptography": Package(("cryptography.hazmat.bindings._rust",), oldest="46.0.0", megabytes=7, minutes=3, tested=("46.0.7", "50.0.2")),
    "jiter": Package(("jiter.jiter",), oldest="0.11.0", megabytes=15, minutes=2),
    "lxml": Package((), oldest="6.0.2", megabytes=15, minutes=3, tested=("6.2.1",)),
    "orjson": Package((), oldest="3.11.0", megabytes=15, minutes=1, tested=("3.13.0",)),
    "pillow": Package((), oldest="11.0.0", megabytes=60, minutes=3, tested=("13.0.0",)),
    "psycopg-c": Package((), oldest="3.2.3", megabytes=4, minutes=3, tested=("3.3.11",)),
    "psycopg2": Package((), oldest="2.9.5", megabytes=4, minutes=1, tested=("2.9.13",)),
    "pydantic-core": Package(("pydantic_core._pydantic_core",), oldest="2.41.1", megabytes=12, minutes=4, tested=("2.41.5", "2.46.5")),
    "rpds-py": Package(("rpds.rpds",), oldest="0.26.0", megabytes=4, minutes=1),
}

# Distributions that repackage another one, which has the source.
SOURCES = {"psycopg-binary": "psycopg-c", "psycopg2-binary": "psycopg2"}

# The estimate for any other package.
OTHER = Package((), oldest="0", megabytes=20, minutes=2)

# Packages that are not attempted, and what to use instead.
UNSUPPORTED = {
    "cffi": "choose a package that does not call C through cffi",
    "gevent": "use asyncio",
    "greenlet": "use the interface without `async`",
    "mysqlclient": "use PyMySQL",
    "uvloop": "asyncio needs none here",
    "uwsgi": "Shoal is the server",
    **dict.fromkeys(
        ["grpcio", "numpy", "pandas", "polars", "polars-runtime-32", "psutil", "scipy", "watchfiles"],
        "run the program behind an `upstream`",
    ),
}

# Users choose a version of pydantic, which requires exactly one version of pydantic-core.
PYDANTIC = {"2.41.5": "2.12.5", "2.46.5": "2.13.5", "2.50.5": "2.14.4"}


def parse(text: str) -> tuple[str, str] | None:
    """The normalized name and the version in `NAME==VERSION`."""
    match = REQUIREMENT.fullmatch(text)
    return (re.sub(r"[-_.]+", "-", match[1]).lower(), match[2]) if match else None


def shipped() -> dict[str, str]:
    """The version of each package in the engine archive."""
    return dict(re.findall(r"^([\w-]+)==(\S+)", SHIPPED.read_text("utf-8"), re.MULTILINE))


def requirement(name: str, version: str) -> str:
    """A line of a requirements file, with the checksum if the version is shipped."""
    plain = f"{name}=={version}"
    return next((line for line in SHIPPED.read_text("utf-8").splitlines() if line.startswith(f"{plain} ")), plain)


def release(version: str) -> tuple[int, ...]:
    """The leading numbers of a version, padded to three."""
    numbers = [int(part) for part in re.split(r"[^\d.]", version)[0].split(".") if part]
    return (*numbers, *[0] * (3 - len(numbers)))


def nearest(name: str, version: str) -> str:
    """The smallest upgrade to a version that is known to work, or else the newest such version."""
    working = sorted(filter(None, [*PACKAGES[name].tested, shipped().get(name)]), key=release)
    return next((candidate for candidate in working if release(candidate) >= release(version)), working[-1])


def describe(name: str, version: str) -> str:
    if name == "pydantic-core" and version in PYDANTIC:
        return f"{name} {version} (pydantic {PYDANTIC[version]})"
    return f"{name} {version}"


def alternative(name: str, version: str) -> str:
    return f"the nearest version that is known to build is {describe(name, nearest(name, version))}"


def refusal(name: str, version: str) -> str | None:
    """Why a build is not attempted, and what to use instead."""
    if name in UNSUPPORTED:
        return f"{name} has native code, which no sandbox can load: {UNSUPPORTED[name]}"
    if name in PACKAGES and release(version) < release(PACKAGES[name].oldest):
        return f"{name} {version} is too old for CPython 3.14 on WebAssembly; {alternative(name, version)}"
    return None


def failure_note(results: Path, name: str, version: str) -> Path:
    """The file in which a failed build leaves its cause, so that later builds of a project do not repeat it."""
    return results / f".{name}-{version}.failed"
