"""Local time in the zone of `TZ`. The C library knows only UTC, so the builder makes it ask `Zone.at`."""

import contextlib
import functools
import io
import os
import struct
import time
from datetime import UTC, datetime, timedelta, tzinfo

import _shoal

from .patching import replace

ZONES = "/python/zones"

# /etc/localtime is the zone of the system.
UTC_NAMES = ("", "UTC", "UTC0", "Etc/UTC", "/etc/localtime")

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)

# `datetime` has the years 1 to 9999.
SECONDS_MIN, SECONDS_MAX = -62_135_000_000, 253_402_000_000

YEAR_SECONDS = 365.25 * 86_400

# A TZif file (RFC 9636) without transitions. Its footer is a rule of POSIX, such as `CET-1CEST,M3.5.0,M10.5.0/3`.
EMPTY_ZONE = 2 * (b"TZif2" + bytes(15) + struct.pack(">6I", 0, 0, 0, 0, 1, 1) + bytes(7))


class Zone:
    def __init__(self, rules: tzinfo) -> None:
        self.rules = rules

    def at(self, seconds: int, is_local: int) -> tuple[bool, int, int, bytes]:
        """Whether it is daylight saving time, the offset from UTC, the offset in the other season, and the name."""
        moment = EPOCH + timedelta(seconds=min(max(seconds, SECONDS_MIN), SECONDS_MAX))
        local = moment.replace(tzinfo=self.rules) if is_local else moment.astimezone(self.rules)
        offset, saving = (int(part.total_seconds()) if part else 0 for part in (local.utcoffset(), local.dst()))
        return saving != 0, offset, offset - saving if saving else offset + 3600, kept(local.tzname() or "")


@functools.cache
def kept(name: str) -> bytes:
    """The C library keeps a pointer to the result."""
    return name.encode()


def load(name: str) -> tzinfo:
    from zoneinfo import ZoneInfo

    path = os.path.join(ZONES, name.removeprefix("/usr/share/zoneinfo/"))
    with contextlib.suppress(ValueError):
        if os.path.isfile(path):
            with open(path, "rb") as file:
                return ZoneInfo.from_file(file)
        # A rule has an offset.
        if any(map(str.isdigit, name)):
            return ZoneInfo.from_file(io.BytesIO(EMPTY_ZONE + f"\n{name}\n".encode()))
    raise ValueError(f"TZ is {name!r}, which is no time zone; use a name such as Europe/Berlin")


def tzset() -> None:
    """Django calls this with its TIME_ZONE."""
    name = os.environ.get("TZ", "").removeprefix(":")
    _shoal.set_time_zone(None if name in UTC_NAMES else Zone(load(name)).at)
    january = time.time() // YEAR_SECONDS * YEAR_SECONDS
    winter, summer = sorted(map(time.localtime, (january, january + YEAR_SECONDS / 2)), key=lambda local: local.tm_gmtoff)
    replace(time, timezone=-winter.tm_gmtoff, altzone=-summer.tm_gmtoff, tzname=(winter.tm_zone, summer.tm_zone))
    replace(time, daylight=int(winter.tm_gmtoff != summer.tm_gmtoff))
