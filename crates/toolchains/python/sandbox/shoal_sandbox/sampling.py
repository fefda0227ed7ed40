"""Reports the stack of Python while the node records a profile. `profile.rs` of the node's runtime has the protocol.

A sandbox has no signals, so each call and return asks the node how many samples are due. That is slow, so it happens only in some periods.
"""

import sys
from types import FrameType

from wit_world.imports import stderr
from wit_world.imports.monotonic_clock import now, resolution

# During a profile, the resolution of the clock is this number plus the samples that are due.
PROFILING_RESOLUTION = 500
SAMPLES_DUE_MAX = 499

# The limit of `blocking-write-and-flush`.
MARK_BYTES_MAX = 4096
MARK_END = b"\x1b\\"

# No debugger, coverage tool or profiler of the standard library has this number.
TOOL = 4

# A sample stands for 10 ms, and observing a call takes about 4 µs. So this many calls cost a twentieth of the CPU time.
CALLS_PER_SAMPLE = 125
# Work is observed if it begins in one of every few periods. The choice must not depend on the work just before it, or a kind of request
# could be missed. Each switch makes Python rewrite its code.
PERIOD_NANOS = 50_000_000
PERIODS_MAX = 20
# Until the next wait, so one request is slowed down by at most about 0.2 s.
CALLS_IN_A_ROW_MAX = 50_000

# A binding that reaches the recursion limit traps.
REPORT_FRAMES = 30

EVENTS = sys.monitoring.events
ENTRIES = (EVENTS.PY_START, EVENTS.PY_RESUME)
EXITS = (EVENTS.PY_RETURN, EVENTS.PY_YIELD, EVENTS.PY_UNWIND)

is_watching = False
# What this profile has observed.
calls = 0
samples = 0
calls_at_resume = 0


def resume() -> None:
    """Called before a request and after a wait: the watch can begin only here."""
    global calls, samples, calls_at_resume
    if not 0 <= resolution() - PROFILING_RESOLUTION <= SAMPLES_DUE_MAX:
        calls = samples = 0
        return watch(False)
    calls_at_resume = calls
    periods = min(1 + calls // (CALLS_PER_SAMPLE * (samples + 1)), PERIODS_MAX)
    watch(now() // PERIOD_NANOS % periods == 0)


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
    try:
        if (due := resolution() - PROFILING_RESOLUTION) != 0:
            report(sys._getframe(1).f_back, due)
    except Exception:
        # The recursion limit or an audit hook costs the sample, and the program must not see it.
        return


def on_exit(_code: object, _offset: int, _value: object) -> None:
    global calls
    calls += 1
    try:
        if (due := resolution() - PROFILING_RESOLUTION) != 0:
            report(sys._getframe(1), due)
    except Exception:
        return


def report(frame: FrameType | None, due: int) -> None:
    """`frame` has run since the last event."""
    global samples
    if not 0 < due <= SAMPLES_DUE_MAX or calls - calls_at_resume > CALLS_IN_A_ROW_MAX:
        return watch(False)
    samples += due
    codes = []
    while frame:
        codes.append(frame.f_code)
        frame = frame.f_back
    if len(codes) + REPORT_FRAMES > sys.getrecursionlimit():
        return
    mark = b"\x1b_shoal-stack %d" % due
    for code in codes:
        file = code.co_filename.removeprefix("/app/").removeprefix("/packages/").removeprefix("/python/")
        line = f"\n{code.co_qualname} ({file})".encode(errors="replace")
        if len(mark) + len(line) + len(MARK_END) > MARK_BYTES_MAX:
            break
        mark += line
    with stderr.get_stderr() as stream:
        stream.blocking_write_and_flush(mark + MARK_END)
