"""Sources of C libraries that no crate contains.

The permanent source is the project's own server. The machine's Debian mirror is asked first, because it may work without access to
the Internet. Debian repacks some archives without their tests, so the checksum covers the unpacked files.
"""

import http.client
import io
import re
import shutil
import tarfile
import urllib.request
from dataclasses import dataclass
from pathlib import Path

from ..python_base.releases import APT_HELPER, TIMEOUT_SECONDS
from ..workshop import BuildError, Workshop, digest, emptied, write_if_changed
from ..workshop.report import GO_ONLINE
from ..workshop.steps import wrong_checksum


@dataclass(frozen=True)
class Tarball:
    name: str
    version: str
    upstream: str
    # The path below `pool/main/`.
    debian: str
    # A regular expression for the paths that are unpacked.
    files: str
    # The `digest` of a directory with these files.
    digest: str

    def fetch(self, shop: Workshop) -> Path:
        """Returns a directory with the files, from the first source that works."""

        def fill(directory: Path) -> None:
            failures = []
            for download in (self._from_debian, self._from_upstream):
                try:
                    return self.unpack(download(shop), emptied(directory))
                except BuildError as error:
                    failures.append(str(error))
            raise BuildError("\n  ".join([f"{self.name} {self.version} cannot be downloaded:", *failures]), GO_ONLINE)

        return shop.directory(f"{self.name}-{self.version}", [self.digest], fill)

    def unpack(self, archive: bytes, directory: Path) -> None:
        try:
            with tarfile.open(fileobj=io.BytesIO(archive)) as members:
                for member in members:
                    name = member.name.partition("/")[2]
                    if member.isfile() and re.fullmatch(self.files, name) and (content := members.extractfile(member)):
                        write_if_changed(directory / name, content.read())
        except (tarfile.TarError, EOFError) as error:
            raise BuildError(f"the archive of {self.name} cannot be read: {error}") from None
        if digest([directory]) != self.digest:
            raise wrong_checksum(f"{self.name} {self.version}")

    def _from_debian(self, shop: Workshop) -> bytes:
        has_apt = APT_HELPER.is_file() and shutil.which("apt-get")
        repositories = shop.run("apt-get", "indextargets", "--no-release-info", "--format", "$(REPO_URI)").split() if has_apt else []
        mirror = next((uri for uri in repositories if uri.endswith(("/debian/", "/debian.list/"))), None)
        if mirror is None:
            raise BuildError("this machine has no mirror of Debian")
        file = emptied(shop.work / "downloads" / self.name) / "archive"
        shop.run(APT_HELPER, "download-file", f"{mirror}pool/main/{self.debian}", file)
        archive = file.read_bytes()
        shutil.rmtree(file.parent)
        return archive

    def _from_upstream(self, _: Workshop) -> bytes:
        try:
            with urllib.request.urlopen(self.upstream, timeout=TIMEOUT_SECONDS) as response:
                return bytes(response.read())
        except (OSError, http.client.HTTPException) as error:
            raise BuildError(f"{self.upstream}: {error}") from None
