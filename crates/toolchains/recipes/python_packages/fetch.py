"""`fetch.py NAME==VERSION` downloads a source distribution into the current directory, with the pinned pip and its configuration.

`pip download` would also run the build backend, whose requirements are known only after the download.
"""

import importlib
import shutil
import sys
from typing import Any


def main() -> None:
    def part(module: str, name: str) -> Any:
        return getattr(importlib.import_module(f"pip._internal.{module}"), name)

    command = part("commands", "create_command")("download")

    def run(options: Any, requirements: list[str]) -> int:
        session = command.get_default_session(options)
        finder = command._build_package_finder(options=options, session=session, ignore_requires_python=True)
        link = finder.find_requirement(part("req.constructors", "install_req_from_line")(requirements[0]), upgrade=True).link
        file = shutil.copy(link.file_path, ".") if link.is_file else part("network.download", "Downloader")(session, "off")(link, ".")[0]
        if link.has_hash:
            link.as_hashes().check_against_path(file)
        return 0

    command.run = run
    sys.exit(command.main(["--disable-pip-version-check", "--no-input", "--quiet", "--no-binary=:all:", sys.argv[1]]))


if __name__ == "__main__":
    main()
