"""Writes the bodies of the HTTP/1 messages in the output of strace as samples: extract.py TRACE OUT. See README.md."""

import collections
import io
import json
import re
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path

# The start of a request without its query, the file of its body, and the file of its answer.
CALLS = [
    ("POST /node/v1/report", "reports", "report-answers"),
    ("POST /node/v1/unchanged", "unchanged-reports", "report-answers"),
    ("GET /node/v1/assignments", None, "assignments"),
    ("GET /node/v1/endpoints", None, "endpoints"),
    ("POST /node/v1/load", "load-reports", None),
    ("POST /node/v1/storage/write", "writes.hex", "write-answers.hex"),
    ("POST /node/v1/storage/read", "reads.hex", "read-answers.hex"),
    ("POST /node/v1/storage/pull", "pulls.hex", "pull-answers.hex"),
    ("POST /node/v1/storage/watch-messages", "watches.hex", "watch-answers.hex"),
    ("POST /mesh/v1/tasks", "task-orders", "task-reports"),
    ("POST /mesh/v1/cron", None, "cron-progress"),
    ("GET /mesh/v1/figures", None, "worker-figures"),
    ("POST /v1/apply", "apply-requests", "apply-answers"),
    ("POST /v1/plan", "plan-requests", "plan-answers"),
    ("GET /v1/.*/watch", None, "watch-events"),
    ("POST /v1/.*/rollout", "steer-requests", "steer-answers"),
    ("POST /v1/.*/scale", "scale-requests", None),
    ("POST /v1/.*/triggers", "trigger-requests", "trigger-answers"),
    ("POST /v1/.*/runs", "run-requests", "runs"),
    ("POST /v1/.*/cancel", "cancel-requests", "runs"),
    ("POST /v1/.*/messages", "publish-requests", "publish-answers"),
    ("POST /v1/.*/volumes/.*/borrow", None, "transfers"),
    ("POST /v1/.*/volumes/.*/renew", "renew-volume-requests", "transfers"),
    ("POST /v1/.*/volumes/.*/return", "return-volume-requests", None),
    ("GET /v1/.*/volumes/.*/data", None, "volume-read-answers.hex"),
    ("PUT /v1/.*/volumes/.*/data", "volume-writes.hex", "volume-write-answers.hex"),
    ("PATCH /v1/.*/secrets/.*", "secret-patches", None),
]
VIEWS = "apps jobs instances revisions nodes events version stores queues volumes keys messages triggers configs secrets"
CALLS += [(f"GET /v1/(.*/)?{name}", None, name) for name in f"{VIEWS} cluster capacity top traffic why logs".split()]

# Fields whose value is a variant, and so part of the shape of a message.
VARIANTS = {"kind", "type", "phase", "state", "stage", "action", "wanted", "mode", "outcome"}


def main(trace: Path, out: Path) -> None:
    bodies = collections.defaultdict(list)
    for received, sent in connections(trace):
        requests, answers = io.BytesIO(received), io.BytesIO(sent)
        while re.match(r"[A-Z]+ \S+ HTTP/1.1", start := requests.readline().decode("latin-1")):
            method, target, _ = start.split()
            request = body(requests)
            status = answers.readline()
            answer = body(answers, is_head=method == "HEAD")
            call = f"{method} {re.sub(r'^http://[^/]*|[?].*', '', target)}"
            for pattern, request_file, answer_file in CALLS:
                if re.fullmatch(pattern, call) and status.startswith(b"HTTP/1.1 2"):
                    bodies[request_file].append(request)
                    bodies[answer_file].append(answer)
    out.mkdir(exist_ok=True)
    for name, found in bodies.items():
        if name is None:
            continue
        if name.endswith(".hex"):
            (out / name).write_text("".join({len(one): one.hex() + "\n" for one in found}.values()))
        else:
            lines = [line for one in found for line in one.decode().splitlines() if line]
            (out / f"{name}.ndjson").write_text("".join(line + "\n" for line in covering(lines)))


def unescape(text: str) -> bytes:
    return bytes.fromhex(text.replace("\\x", ""))


def connections(trace: Path) -> Iterable[tuple[bytearray, bytearray]]:
    """What each socket received and sent."""
    sockets: dict[str, tuple[bytearray, bytearray]] = collections.defaultdict(lambda: (bytearray(), bytearray()))
    for line in sorted(line for file in trace.iterdir() for line in file.open()):
        call = re.match(r"\S+ (\w+)\(\d+<([\\x0-9a-f]+)>(.*) = (\d+)$", line)
        if call and unescape(call[2]).startswith(b"socket:") and "MSG_PEEK" not in line:
            data = unescape("".join(re.findall(r'"([^"]*)"', call[3])))
            count = int(call[4])
            sockets[call[2]][call[1] not in ("read", "recvfrom")].extend(data[:count].ljust(count))
    return sockets.values()


def body(stream: io.BytesIO, is_head: bool = False) -> bytes:
    head = b"".join(iter(lambda: stream.readline().strip().lower() + b"\n", b"\n"))
    if is_head:
        return b""
    if length := re.search(rb"content-length: (\d+)", head):
        return stream.read(int(length[1]))
    whole = b""
    if b"transfer-encoding: chunked" in head:
        while size := int(stream.readline() or b"0", 16):
            whole += stream.read(size + 2)[:size]
        stream.readline()
    return whole


def covering(lines: list[str]) -> Iterator[str]:
    """Few lines that have every field and variant of all of them."""
    shapes = {line: set(shape(json.loads(line), ("",))) for line in lines}
    missing = set().union(*shapes.values())
    while missing:
        best = max(shapes, key=lambda line: len(shapes[line] & missing))
        missing -= shapes[best]
        yield best


def shape(value: object, path: tuple[str, ...]) -> Iterator[object]:
    yield path, value if isinstance(value, str) and (path[-1] in VARIANTS or len(path) == 1) else type(value)
    if isinstance(value, dict):
        for key, inner in value.items():
            yield from shape(inner, (*path, key))
    elif isinstance(value, list):
        for inner in value:
            yield from shape(inner, path)


main(*map(Path, sys.argv[1:]))
