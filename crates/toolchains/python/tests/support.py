"""A project on disk for each case of a table."""

import contextlib
import os
import tempfile
from collections.abc import Iterator, Mapping
from pathlib import Path

Files = Mapping[str, str | bytes | Path]


@contextlib.contextmanager
def project_with(files: Files) -> Iterator[Path]:
    """It is the current directory meanwhile. A `Path` as content makes a link."""
    before = Path.cwd()
    with tempfile.TemporaryDirectory() as directory:
        top = Path(directory, "project").resolve()
        top.mkdir()
        for name, content in files.items():
            (top / name).parent.mkdir(parents=True, exist_ok=True)
            if isinstance(content, Path):
                (top / name).symlink_to(content)
            else:
                (top / name).write_bytes(content.encode() if isinstance(content, str) else content)
        os.chdir(top)
        try:
            yield top
        finally:
            os.chdir(before)
