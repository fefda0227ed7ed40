"""SQLite opens files through the C library, which sees only `files` of the manifest and cannot lock them."""

import functools
import os
from typing import Any
from urllib.parse import quote, unquote, urlsplit

from .files.tree import HostFile, disk
from .patching import after_import
from .refusals import UPSTREAM, refused

ADVICE = f"in a sandbox SQLite has `:memory:`, and reads `files` of the manifest; to write, use PostgreSQL or {UPSTREAM}"

# The position of `uri` among the arguments after `database`.
URI_POSITION = 6


def immutable_uri(database: Any, is_uri: bool) -> str | None:
    """For a file of the manifest, a URI that opens it without locks. Nothing can change such a file."""
    path, query = os.fsdecode(database), ""
    if is_uri and path.startswith("file:"):
        parts = urlsplit(path)
        path, query = unquote(parts.path), parts.query
    try:
        file = disk.find(path)
    except OSError:
        return None
    return f"file:{quote(file.path)}?immutable=1&{query}" if isinstance(file, HostFile) else None


@after_import("sqlite3.dbapi2")
def adapt_sqlite(api: Any) -> None:
    standard_connect = api.connect

    @functools.wraps(standard_connect)
    def connect(database: Any, *arguments: Any, **options: Any) -> Any:
        if len(arguments) <= URI_POSITION and (uri := immutable_uri(database, options.get("uri", False))):
            database, options["uri"] = uri, True
        try:
            return standard_connect(database, *arguments, **options)
        except api.OperationalError as failure:
            raise refused(api.OperationalError(f"{failure}: {ADVICE}")) from None

    api.connect = connect
