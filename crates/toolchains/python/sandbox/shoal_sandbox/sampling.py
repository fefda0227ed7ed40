"""Reports the stack of Python while the node records a profile. `profile.rs` of the node's runtime has the protocol.

A sandbox has no signals, so each call and return asks the node how many samples are due. That is slow, and has a budget.
"""

import sys
from types import FrameType

from wit_world.imports import stderr
from wit_world.imports.monotonic_clock import resolution

# During a profile, the resolution of the clock is this number plus the samples that are due.
PROFILING_RESOLUTION = 500
SAMPLES_DUE_MAX = 499

# The limit of `blocking-write-and-flush`.
MARK_BYTES_MAX = 4096
MARK_END = b"\x1b\\"

# No debugger, coverage tool or profiler of the standard library has this number.
TOOL = 4

# A sample stands for 10 ms, and an event takes about 2 µs. So watching takes at most about a twentieth of the CPU time.
EVENTS_PER_SAMPLE = 250
# Each switch makes Python rewrite its code, so the watch continues until it has this debt.
DEBT_BETWEEN_REQUESTS_MAX = 5_000
# One request is slowed down by at most about 0.2 s.
DEBT_MAX = 100_000

EVENTS = sys.monitoring.events
ENTRIES = (EVENTS.PY_START, EVENTS.PY_RESUME)
EXITS = (EVENTS.PY_RETURN, EVENTS.PY_YIELD, EVENTS.PY_UNWIND)

is_watching = False
events_left = 0


def resume() -> None:
    """Called before a request and after a wait: the watch can begin only here."""
    global events_left
    due = resolution() - PROFILING_RESOLUTION
    if not 0 <= due <= SAMPLES_DUE_MAX:
        return watch(False)
    events_left = min(events_left + due * EVENTS_PER_SAMPLE, DEBT_MAX)
    watch(events_left >= (-DEBT_BETWEEN_REQUESTS_MAX if is_watching else 0))


def watch(is_wanted: bool) -> None:
    global is_watching
    if is_wanted == is_watching or (is_wanted and sys.monitoring.get_tool(TOOL)):
        return
    is_watching = is_wanted
    if not is_wanted:
        return sys.monitoring.free_tool_id(TOOL)
    sys.monitoring.use_tool_id(TOOL, "shoal profile")
    for event in ENTRIES + EXITS:
        sys.monitoring.register_callback(TOOL, event, on_entry if event in ENTRIES else on_exit)
    sys.monitoring.set_events(TOOL, sum(ENTRIES + EXITS))


def on_entry(_code: object, _offset: int) -> None:
    if (due := resolution() - PROFILING_RESOLUTION) != 0:
        report(sys._getframe(1).f_back, due)


def on_exit(_code: object, _offset: int, _value: object) -> None:
    global events_left
    events_left -= 2
    if (due := resolution() - PROFILING_RESOLUTION) != 0:
        report(sys._getframe(1), due)


def report(frame: FrameType | None, due: int) -> None:
    """`frame` has run since the last event."""
    global events_left
    if not 0 < due <= SAMPLES_DUE_MAX:
        return watch(False)
    mark = b"\x1b_shoal-stack %d" % due
    while frame:
        file = frame.f_code.co_filename.removeprefix("/app/").removeprefix("/packages/").removeprefix("/python/")
        line = f"\n{frame.f_code.co_qualname} ({file})".encode(errors="replace")
        if len(mark) + len(line) + len(MARK_END) > MARK_BYTES_MAX:
            break
        mark += line
        frame = frame.f_back
    with stderr.get_stderr() as stream:
        stream.blocking_write_and_flush(mark + MARK_END)
    events_left += due * EVENTS_PER_SAMPLE
    if events_left < -DEBT_MAX:
        watch(False)
