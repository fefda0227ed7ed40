"""The tasks that tests/cluster/tests/serving/guests/volumes.rs runs. A task fails with an exception."""

import os
import shutil
import sqlite3
import sys
import tempfile
from pathlib import Path

from files import outcome, results

DATA, MEDIA = Path("/app/data"), Path("/srv/www/media")
JOURNALS = ("delete", "wal")

# What `files` has below the mount.
SITE = ["data", "db.json", "index.html", "log.txt"]

# Keeps connections from being closed.
unfinished: list[sqlite3.Connection] = []


def expect(actual: object, expected: object) -> None:
    if actual != expected:
        raise AssertionError(f"{actual!r} instead of {expected!r}")


def compare() -> None:
    for in_memory, in_volume in zip(results(Path("/tmp/scratch")), results(DATA), strict=True):
        expect(in_volume, in_memory)


def mounts() -> None:
    expect([sorted(os.listdir(path)) for path in ("/srv", "/srv/www")], [["app.yaml", "www"], ["media"]])
    expect([{"app", "srv", "tmp"} <= set(os.listdir("/")), "data" in os.listdir()], [True, True])
    expect([outcome(Path(path).touch) for path in ("/app/database", "/app/data/../x", "/srv/www/x", "/app/x")], ["EROFS"] * 4)
    expect("unable to open" in outcome(sqlite3.connect, "/missing/app.db"), True)
    expect([outcome(os.mkdir, "/srv"), outcome(os.mkdir, "/app/__pycache__"), outcome(os.unlink, "main.py")], ["EEXIST", "EROFS", "EROFS"])
    expect([outcome(DATA.rmdir), outcome(DATA.mkdir), outcome((DATA / "\udcff").touch)], ["EBUSY", "EEXIST", "EILSEQ"])
    upload = Path("/tmp/upload")
    upload.write_text("photo")
    expect(outcome(lambda: upload.rename(DATA / "upload")), "EXDEV")
    shutil.move(upload, "data/upload")
    (DATA / "upload").rename(MEDIA / "photo")
    expect([(MEDIA / "photo").read_text(), upload.exists(), os.listdir(DATA)], ["photo", False, []])
    # This import has a fallback, so a program without a Volume would get `ImportError`.
    try:
        import fcntl
    except ImportError:
        raise AssertionError("there is no fcntl") from None
    expect(callable(fcntl.flock), True)


def fill() -> None:
    with (DATA / "large").open("wb", buffering=0) as file:
        expect(outcome(lambda: [file.write(bytes(1 << 20)) for _ in range(9)]), "ENOSPC")
    (DATA / "large").unlink()


def write() -> None:
    """It ends like a killed process, with a transaction that has already changed the files."""
    connections = [sqlite3.connect(DATA / f"{journal}.db", isolation_level=None, timeout=0) for journal in JOURNALS]
    for journal, database in zip(JOURNALS, connections, strict=True):
        expect(database.execute(f"PRAGMA journal_mode = {journal}").fetchone(), (journal,))
        database.executescript("PRAGMA cache_size = 1; CREATE TABLE notes (text); INSERT INTO notes VALUES ('kept'); BEGIN")
        database.executemany("INSERT INTO notes VALUES (?)", [("lost" * 500,)] * 100)
        other = sqlite3.connect(DATA / f"{journal}.db", timeout=0)
        expect(outcome(other.execute, "DELETE FROM notes"), "database is locked")
    unfinished.extend(connections)


def read() -> None:
    expect([(DATA / name).stat().st_size > 0 for name in ("delete.db-journal", "wal.db-wal")], [True, True])
    for journal in JOURNALS:
        database = sqlite3.connect(DATA / f"{journal}.db")
        expect([database.execute(sql).fetchall() for sql in ("SELECT * FROM notes", "PRAGMA integrity_check")], [[("kept",)], [("ok",)]])
        database.execute("VACUUM")
        database.close()
    expect((MEDIA / "photo").read_text(), "photo")


def options() -> None:
    """The compile options of Debian's SQLite."""
    database = sqlite3.connect(f"file:{DATA}/options.db?mode=rwc", isolation_level=None)
    database.executescript("CREATE TABLE notes (text); INSERT INTO notes VALUES ('a'), ('b'), ('c'), ('private')")
    expect(database.execute("DELETE FROM notes ORDER BY text DESC LIMIT ?", (1,)).rowcount, 1)
    expect(b"private" in (DATA / "options.db").read_bytes(), False)
    expect(database.execute("UPDATE notes SET text = 'x' || text RETURNING text ORDER BY text LIMIT 1 OFFSET 1").fetchall(), [("xb",)])
    for rest, error in [("ORDER BY 1", "ORDER BY without LIMIT on DELETE"), ("LIMIT 1), (SELECT 2", 'near ")": syntax error')]:
        expect(outcome(database.execute, f"DELETE FROM notes {rest}"), error)
    expect(database.execute("SELECT count(*) FROM notes").fetchone(), (3,))
    # The wait would outlast the Job.
    database.execute("BEGIN IMMEDIATE")
    expect(outcome(sqlite3.connect(DATA / "options.db", timeout=7200).execute, "DELETE FROM notes"), "database is locked")


def temporary() -> None:
    expect("/tmp/scratch" in outcome(sqlite3.connect, "/tmp/audit_log.db"), True)
    sqlite3.connect("/tmp/scratch/notes.db").execute("CREATE TABLE notes (text)")
    for made in (tempfile.mkdtemp(prefix="export-") + "/out.db", tempfile.mkstemp(prefix="upload-")[1]):
        sqlite3.connect(made).execute("CREATE TABLE notes (text)")
    Path("/tmp/copy.db").write_bytes(Path("/tmp/scratch/notes.db").read_bytes())
    copy = sqlite3.connect("/tmp/copy.db")
    expect(copy.execute("SELECT * FROM notes").fetchall(), [])
    expect(outcome(copy.execute, "INSERT INTO notes VALUES (1)"), "attempt to write a readonly database")


def overlay() -> None:
    seed, instance = Path("instance/seed.txt"), Path("instance")
    expect([seed.read_text(), os.access(instance, os.W_OK), outcome(instance.mkdir)], ["packaged", True, "EEXIST"])
    with sqlite3.connect("instance/flask.sqlite") as database:
        database.execute("CREATE TABLE notes (text)")
    Path("generated.py").write_text("VALUE = 7")
    expect(__import__("generated").VALUE, 7)
    expect([outcome(seed.unlink), outcome(instance.rename, "other")], ["EROFS"] * 2)
    with seed.open("a") as file:
        file.write(" and stored")
    expect(sorted(os.listdir(instance)), ["flask.sqlite", "seed.txt"])


def prefer() -> None:
    seed = Path("instance/seed.txt")
    expect([seed.read_text(), outcome(seed.unlink)], ["packaged and stored", "EROFS"])
    os.replace("generated.py", "files.py")
    expect(Path("files.py").read_text(), "VALUE = 7")


def browse() -> None:
    page = Path("site/index.html")
    expect([sorted(os.listdir("site")), page.read_text()], [SITE, "packaged"])
    os.chmod("main.py", 0o600)
    expect([outcome(page.unlink), outcome(os.rename, "site/data", "other")], ["EROFS"] * 2)


def untouched() -> None:
    expect(os.listdir("/project"), [])


def edit() -> None:
    with open("site/log.txt", "a") as log:
        log.write(" and more")
    Path("site/index.html").write_text("new")
    Path("site/data/next").write_text("renamed")
    os.replace("site/data/next", "site/db.json")
    sqlite3.connect("site/data/app.db").execute("CREATE TABLE notes (text)")


def edited() -> None:
    expect([Path("site", name).read_text() for name in ("log.txt", "index.html", "db.json")], ["packaged and more", "new", "renamed"])
    expect([sorted(os.listdir(path)) for path in ("site", "site/data")], [SITE, ["app.db", "seed.txt"]])


for task in sys.argv[1:]:
    globals()[task]()
    print(f"{task} passed", flush=True)
