"""What a recipe tells the user: the announcement, progress, and errors."""

import shutil
import signal
import sys
from collections.abc import Callable
from typing import NoReturn

ARCHIVE = "`shoal engines install FILE_OR_URL` with the engine archive of this release"
GO_ONLINE = "Connect to the network or configure a mirror, and run the command again."

INSTALL_RUST = "Install Rust with rustup (https://rustup.rs)."
INSTALL_BUILD_TOOLS = "Install it with `sudo apt install build-essential` or `xcode-select --install`."
INSTALLATION = {"cargo": INSTALL_RUST, "rustc": INSTALL_RUST, "cc": INSTALL_BUILD_TOOLS, "make": INSTALL_BUILD_TOOLS}


class BuildError(Exception):
    """An expected failure. `fix` is a sentence that says how to make the build succeed."""

    def __init__(self, cause: str, fix: str = "Fix the cause and run the command again. Finished steps are not repeated.") -> None:
        super().__init__(cause)
        self.fix = fix


def say(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def announce(what: str, *, megabytes: int, minutes: int) -> None:
    duration = "a minute" if minutes == 1 else f"{minutes} minutes"
    say(f"Building {what} from source. This happens once, downloads up to {megabytes} MB, and takes about {duration}.")
    say(f"The faster way is {ARCHIVE}.")


def require(*tools: str) -> None:
    """Fails with one error for all tools that are not on the PATH."""
    if missing := [tool for tool in tools if shutil.which(tool) is None]:
        fixes = dict.fromkeys(INSTALLATION.get(tool, f"Install `{tool}`.") for tool in missing)
        raise BuildError(f"not found on the PATH: {', '.join(missing)}", " ".join(fixes))


def main(what: str, build: Callable[[], object]) -> NoReturn:
    """Runs a recipe and exits. A failure is reported with both ways out."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        build()
    except KeyboardInterrupt:
        say(f"The build of {what} was interrupted. The next build continues it.")
        sys.exit(130)
    except (BuildError, OSError) as error:
        failure = error if isinstance(error, BuildError) else BuildError(str(error))
        say(f"error: cannot build {what}: {failure}\n  {failure.fix}\n  Or skip the build: run {ARCHIVE}.")
        sys.exit(1)
    sys.exit(0)
