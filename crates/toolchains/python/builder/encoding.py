"""Reads files in the encodings that editors and shells write."""

import codecs
import re
from pathlib import Path

DECLARATION = re.compile(rb"(?:[ \t\f]*(?:#[^\r\n]*)?(?:\r\n|\r|\n))??[ \t\f]*#[^\r\n]*?coding[:=][ \t]*([-\w.]+)")


def decode(content: bytes) -> str:
    return content.decode("utf-16" if content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) else "utf-8-sig", errors="replace")


def text_of(file: Path) -> str:
    return decode(file.read_bytes())


def as_utf8(source: bytes) -> bytes:
    """The same module for the compiler, which has no other codec. One that cannot be decoded stays a syntax error."""
    declared = DECLARATION.match(source)
    if not declared:
        return source
    renamed = source[: declared.start(1)] + b"utf-8" + source[declared.end(1) :]
    try:
        return renamed.decode(declared[1].decode()).encode()
    except (LookupError, UnicodeError):
        return renamed
