"""Records what a release stores and sends: record.py SHOAL OUT GUEST.... See tests/formats/README.md."""

import contextlib
import glob
import http.client
import json
import os
import shutil
import signal
import socket
import string
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

SHOAL, OUT, *GUESTS = (Path(argument).resolve() for argument in sys.argv[1:])
POSTGRES = Path(glob.glob("/usr/lib/postgresql/*/bin")[0])
NAMES = ["embedded", "external"]
DEFAULT = "/v1/namespaces/default"
ready: dict[str, Any] = {}


def main() -> None:
    shutil.copytree(Path(__file__).parent, OUT)
    os.chdir(OUT)
    for guest in GUESTS:
        shutil.copy(guest, guest.name.replace("_", "-"))
    os.mkdir("trace")
    with database():
        with server("first"):
            before_the_snapshots()
            shoal("snapshot save first.backup --with-artifacts --with-keys")
        # Both logs of a restored cluster begin with a snapshot. Otherwise that takes 20,000 and 100,000 entries.
        run(SHOAL, "snapshot", "restore", "first.backup", "--data-dir", "data", "--credentials", "keep")
        with server("data"):
            after_the_snapshots()
            read_views()
            dump()
            # With a password that is no text, no server that opens these files connects to the recorded port. The CLI refuses it.
            request("api", "PATCH", f"{DEFAULT}/secrets/db", body=json.dumps({"data": {"password": "/w=="}}))
            until(lambda: "has no text" in shoal("describe store external"))
            shoal("snapshot save all.backup --with-artifacts --with-keys")
        run("gzip", "-9n", "all.backup")
        run("tar", "-czf", "data.tar.gz", "--sort=name", "--owner=0", "--group=0", "--exclude=data/code", "--exclude=*.sock", "data")
        with server("data"):
            further_messages()


def before_the_snapshots() -> None:
    shoal("secret set login password", "replaced")
    shoal("secret set partners --type apiKeys acme", "acme-0123456789abcdef0123456789abcdef")
    shoal("secret set partners former", "former-0123456789abcdef0123456789abcdef")
    shoal("secret set db username", "shoal")
    shoal("secret set db password", "secret")
    url = f"postgres://127.0.0.1:{os.environ['PGPORT']}/postgres?sslmode=disable"
    providers = ["", f'provider: {{url: "{url}", secret: db}}']
    for name, provider in zip(NAMES, providers):
        apply("data.yaml", name=name, provider=provider)
        apply("consumer.yaml", name=name)
        shoal(f"store set {name}/notes größe early")
        shoal(f"store set {name}/notes changed early")
        shoal(f"store set {name}/notes removed early")
        shoal(f"queue publish {name}/orders handled")
        shoal(f"queue publish {name}/orders", "bad 0 400")
        stop_consumer(name)
        shoal(f"queue publish {name}/orders early")
    for name, provider in zip(NAMES, providers):
        apply("volume.yaml", name=name, provider=provider)
        apply("files.yaml", name=name)
        change_file(name, "PUT", "/nested/blocks", "0123456789" * 1000)
        change_file(name, "PUT", "/log", "early")
        change_file(name, "PUT", "/replaced", "early" * 1000)
        change_file(name, "PUT", "/removed", "early")
        apply("failures.yaml", name=name, provider=provider)
        apply("failing.yaml", name=name)
        fail_message(name, "early")
    apply("cluster.yaml")
    apply("options.yaml")
    apply("services.yaml")
    apply("composed.yaml")
    shoal("job run report", code=8)
    apply("settings.yaml", edition="first")
    shoal("trigger settings")


def change_file(name: str, method: str, path: str, body: str | None = None) -> None:
    until(lambda: request("http", "GET", "/", f"files-{name}") == 200)
    assert request("http", method, path, f"files-{name}", body) == 200, path


def fail_message(name: str, word: str) -> None:
    shoal(f"queue publish failures-{name}/orders", f"{word} 0 400")
    until(lambda: f"{word} 0 400" in shoal(f"queue peek failures-{name}/orders --failed -o json"))


def stop_consumer(name: str) -> None:
    until(lambda: not shoal(f"queue peek {name}/orders -o name"))
    shoal(f"scale {name}/consumer=0")
    until(lambda: name not in shoal("get instances -o name"))


def after_the_snapshots() -> None:
    shoal("store adopt --yes")
    shoal("secret set login password", "hunter2")
    shoal("secret unset partners former")
    shoal("job run migrate")
    shoal("trigger settings")
    apply("settings.yaml", edition="second")
    shoal("rollout pause app/settings")
    for name in NAMES:
        shoal(f"store set {name}/notes changed late")
        shoal(f"store rm {name}/notes removed")
        shoal(f"store set {name}/scratch expiring soon --ttl 1m")
        shoal(f"queue publish {name}/orders late --key once --content-type text/x-order")
        change_file(name, "POST", "/log", " late")
        change_file(name, "PUT", "/replaced", "late")
        change_file(name, "DELETE", "/removed")
        Path("größe").write_text("uploaded")
        shoal(f"volume cp größe files-{name}:/data")
        change_file(name, "PUT", "/empty", "")
        fail_message(name, "late")
        shoal(f"scale failures-{name}/consumer=0")
    shoal("scale composed/login=0 composed/wiki=0 composed/server=0")
    for host in ["site", "settings", "partners"]:
        request("http", "GET", "/", host)


def read_views() -> None:
    lists = "apps jobs instances nodes events?app=settings stores queues volumes configs secrets cluster version capacity traffic"
    for path in lists.split():
        request("api", "GET", f"/v1/{path}")
    for path in ["apps/settings/revisions", "stores/embedded/buckets/notes/keys?values=true", "queues/embedded/topics/dead/messages"]:
        request("api", "GET", f"{DEFAULT}/{path}")
    shoal("logs settings --access")
    shoal("job logs migrate")
    shoal("why site")
    shoal("top nodes")
    shoal("top apps")


def dump() -> None:
    """The row in `garbage` lasts only a moment, so the server is suspended right after a bucket was emptied."""
    for _ in range(20):
        shoal("store set external/runs cleared gone")
        request("api", "DELETE", f"{DEFAULT}/stores/external/buckets/runs/keys?all=true")
        processes = children(ready["supervisor"])
        for process in processes:
            os.kill(process, signal.SIGSTOP)
        try:
            text = run("pg_dump", "--schema=shoal", "--column-inserts")
        finally:
            for process in processes:
                os.kill(process, signal.SIGCONT)
        if "INSERT INTO shoal.garbage" in text:
            # Without the `\restrict` lines of psql it is plain SQL.
            Path("postgres.sql").write_text("".join(line for line in text.splitlines(True) if not line.startswith("\\")))
            return
    sys.exit("no dump has a row in shoal.garbage")


def further_messages() -> None:
    apply("clients.yaml")
    for call in ["PUT /a?ttl=60s", "GET /a", "GET /none", "POST /n?add=-2", "POST /changed?add=1", "DELETE /a", "GET /?values=true"]:
        method, path = call.split()
        request("http", method, path, "notes")
    request("http", "POST", "/orders", "orders", "again 0 503 1")
    request("http", "GET", "/orders", "orders")
    apply("guarded.yaml", front="other.localhost", page="first", routes="{host: guarded.localhost}")
    for page in ["first", "second"]:
        apply("guarded.yaml", front="guarded.localhost", page=page, routes="")
    shoal("scale embedded/consumer=1")
    shoal("queue retry embedded/dead")
    shoal("queue retry failures-embedded/orders")
    shoal("queue purge failures-embedded/orders --failed --yes")
    shoal("rollout promote app/settings")
    for _ in range(30):
        request("http", "GET", "/", "settings")
        request("http", "GET", "/", "partners")
    shoal("job run migrate -- exit 1", code=8)
    shoal("job run migrate --detach -- sleep 60000")
    shoal("job cancel migrate")
    shoal("rollout promote app/settings")
    read_views()


@contextlib.contextmanager
def server(directory: str) -> Iterator[None]:
    file = OUT / "ready.json"
    file.unlink(missing_ok=True)
    calls = "trace=read,write,writev,recvfrom,sendto,sendmsg"
    command = ["strace", "-ff", "--seccomp-bpf", "-ttt", "-y", "-xx", "-s", "2000000", "-e", calls, "-o", "trace/thread"]
    command += [str(SHOAL), "server", "--data-dir", directory, "--name", "node-a", "--ready-file", str(file)]
    command += [f"--{port}=127.0.0.1:0" for port in ["api", "peer", "mesh", "http"]]
    with open("server.log", "a") as log:
        tracer = subprocess.Popen(command, stderr=log)
    try:
        until(file.exists)
        ready.update(json.loads(file.read_text()), supervisor=children(tracer.pid)[0], directory=directory)
        yield
    finally:
        for process in children(tracer.pid):
            os.kill(process, signal.SIGTERM)
        tracer.wait()


@contextlib.contextmanager
def database() -> Iterator[None]:
    with socket.create_server(("127.0.0.1", 0)) as free:
        os.environ.update(PGHOST="127.0.0.1", PGPORT=str(free.getsockname()[1]), PGUSER="postgres")
    os.mkdir("postgres")
    shutil.chown("postgres", "nobody")
    run(POSTGRES / "initdb", "-D", "postgres", "--no-sync", "--username=postgres", "--auth=trust", "--encoding=UTF8", user="nobody")
    run(POSTGRES / "pg_ctl", "start", "-D", "postgres", "-l", "postgres/log", "-o", "-h 127.0.0.1 -k ''", user="nobody")
    try:
        run("psql", "-c", "CREATE USER shoal; GRANT CREATE ON DATABASE postgres TO shoal")
        yield
    finally:
        run(POSTGRES / "pg_ctl", "stop", "-D", "postgres", user="nobody")


def apply(file: str, **values: str) -> None:
    Path("applied.yaml").write_text(string.Template(Path(file).read_text()).substitute(values))
    shoal("plan -f applied.yaml", code=2)
    shoal("apply -f applied.yaml --accept-permissions")


def shoal(line: str, text: str = "", code: int = 0) -> str:
    print("shoal", line, flush=True)
    return run(SHOAL, "--data-dir", ready["directory"], *line.split(), text=text, code=code)


def run(*command: str | Path, code: int = 0, text: str | None = None, user: str | None = None) -> str:
    done = subprocess.run(command, stdout=subprocess.PIPE, text=True, timeout=600, input=text, user=user, check=False)
    assert done.returncode == code, done
    return done.stdout


def request(port: str, method: str, path: str, host: str | None = None, body: str | None = None) -> int:
    with contextlib.closing(http.client.HTTPConnection(ready[port].removeprefix("http://"), timeout=60)) as connection:
        connection.request(method, path, body, {"host": f"{host}.localhost"} if host else {"content-type": "application/json"})
        response = connection.getresponse()
        answer = response.read()
        assert host or response.status < 300, (path, answer)
        return response.status


def children(process: int) -> list[int]:
    return [int(child) for child in subprocess.run(["pgrep", "-P", str(process)], stdout=subprocess.PIPE, check=False).stdout.split()]


def until(condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 180
    while not condition():
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.5)


main()
