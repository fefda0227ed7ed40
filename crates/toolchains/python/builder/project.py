"""Reads the project: where its program starts, and which of its files belong into the component."""

import ast
import os
import posixpath
import re
import subprocess
from collections.abc import Iterable
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any

import pathspec
from encoding import decode, text_of
from errors import BuildError

NAMED = re.compile(r"(?P<module>[\w.-]+):(?P<name>[\w.]+(\(.*\))?)")

patterns = pathspec.GitIgnoreSpec.from_lines

# Never read by a program, so a build does not mention them.
OF_TOOLS = patterns(".git* .*_cache .DS_Store .idea .vscode .shoal .shoal-schema.json .*.sw? __pycache__ *.pyc *.egg-info".split())

# Generated for the program, which would quietly answer otherwise without them. They go in although git ignores them.
GENERATED = patterns("*.mo staticfiles *_pb2.py *_pb2_grpc.py _version.py".split())

# A component is stored on every node and in backups, so files that tend to hold settings, secrets or data stay out of it.
PRIVATE = patterns(
    """*.env *.env.* *.key *.p12 *.pfx *.jks id_rsa* id_ed25519* *.tfstate* *.tfvars *.log *.sqlite *.sqlite3 *.db *-wal *-shm *-journal
    secrets.json secrets.y*ml secrets.toml secrets.ini credentials.json client_secret*.json
    dockerfile procfile compose*.y*ml docker-compose*.y*ml""".split()
)
PRIVATE_TEXT = re.compile(
    r"-----BEGIN [A-Z ]*PRIVATE KEY[A-Z ]*-----(\\[rn]|\s)+[\w+/-]{7}|apiVersion\W+shoal\.dev/|(?m:^kind:\s*Secret\b)"
)
PACKAGE_LISTS = patterns("*requirements*.txt **/requirements/*.txt pyproject.toml pipfile *.lock pip.conf uv.toml".split())
URL_WITH_LOGIN = re.compile(r"https?://[^/\s\"']+@")

# The version and layer of a component. A module for browsers has others.
COMPONENT_HEADER = b"\0asm\x0d\0\x01\0"

NAMES_SHOWN_MAX = 8

Rules = list[tuple[Path, pathspec.GitIgnoreSpec]]


class DockerRules:
    """The project's .dockerignore. Its patterns start at the top, and an exception can lie in an excluded directory."""

    def __init__(self, top: Path) -> None:
        file = top / ".dockerignore"
        lines = [line.strip() for line in text_of(file).splitlines() if not line.startswith("#")] if os.path.isfile(file) else []
        # Whether it is an exception, and the parts of its pattern.
        self.rules = [(line[0] == "!", posixpath.normpath(line.lstrip("!").strip()).strip("/").split("/")) for line in lines if line]

    def excludes(self, name: str, is_directory: bool) -> bool:
        parts, is_excluded = name.split("/"), False
        for is_exception, pattern in self.rules:
            if self.matches(pattern, parts, or_below=is_exception and is_directory):
                is_excluded = not is_exception
        return is_excluded

    def matches(self, pattern: list[str], parts: list[str], or_below: bool) -> bool:
        """Whether the pattern names the path or a directory above it."""
        if not pattern or not parts:
            return not pattern or or_below
        if pattern[0] == "**":
            return self.matches(pattern[1:], parts, or_below) or self.matches(pattern, parts[1:], or_below)
        return fnmatchcase(parts[0], pattern[0].replace("[^", "[!")) and self.matches(pattern[1:], parts[1:], or_below)


def entry_of(text: str) -> dict[str, Any]:
    """`shoal_sandbox.program.Entry`, for `FILE` or `MODULE:NAME`."""
    roots = [Path(), *filter(Path.is_dir, [Path("src")])]
    if named := NAMED.fullmatch(text):
        module, name = named["module"], named["name"]
        stem = module.replace(".", "/")
        found = [(root, root / path) for root in roots for path in (f"{stem}/__init__.py", f"{stem}.py") if (root / path).is_file()]
        if not found:
            raise BuildError(f"this directory has no module `{module}`; name one, as in `shop.wsgi:application`, or a file")
        root, file = found[0]
    else:
        path, _, name = text.partition(":")
        file = Path(os.path.relpath(path))
        if not file.is_file() or file.parts[0] == "..":
            raise BuildError(f"{path} is not a file in this directory; run the command at the top of the project")
        if file.suffix != ".py" or "." in file.stem:
            raise BuildError(f"{path} cannot be imported; give it a name whose only dot is that of `.py`")
        root = next((parent for parent in file.parents if not (parent / "__init__.py").exists()), Path())
        module = ".".join(file.relative_to(root).with_suffix("").parts).removesuffix(".__init__")
    if "(" in name and not has_literal_arguments(name):
        raise BuildError(f"the arguments in `{name}` must be literals, as in `make(debug=False)`; or assign the result to `app` in {file}")
    path_in_sandbox = [str(Path("/app", directory)) for directory in dict.fromkeys([root, *roots])]
    return {"module": module, "name": name or None, "file": f"/app/{file}", "path": path_in_sandbox}


def has_literal_arguments(call: str) -> bool:
    try:
        parsed = ast.parse(call, mode="eval").body
        if not isinstance(parsed, ast.Call) or "(" in ast.unparse(parsed.func):
            return False
        for value in [*parsed.args, *(option.value for option in parsed.keywords)]:
            ast.literal_eval(value)
    except (SyntaxError, TypeError, ValueError):
        return False
    return all(option.arg for option in parsed.keywords)


def files_of(top: Path, target: Path, private_files: Iterable[str] = ()) -> tuple[dict[str, bytes], dict[str, str]]:
    """The content of the files by their relative path, and the reason for each one that is left out by its path in the sandbox.

    The path of a directory ends with a slash: a program may need one that is empty, or whose content is ignored. `private_files` are
    the files that `from: .` would leave out as private.
    """
    files: dict[str, bytes] = {}
    left_out: dict[str, str] = {}
    repository = next((parent for parent in [top, *top.parents] if (parent / ".git").exists()), top)
    tracked = tracked_paths(top) if (repository / ".git").exists() else set()
    docker, private = DockerRules(top), {(top / source).resolve() for source in private_files}

    def visit(directory: Path, rules: Rules, above: list[Path], is_in_ignored: bool) -> None:
        rules = rules + rules_of(directory)
        for path in sorted(directory.iterdir()):
            name = str(path.relative_to(top))
            if is_of_tools(path, top / target) or any(parent.is_relative_to(path.resolve()) for parent in above):
                continue
            has_rule = is_in_ignored or is_ignored(path, rules)
            ignorer = ".gitignore" if has_rule and name not in tracked else docker.excludes(name, path.is_dir()) and ".dockerignore"
            if ignorer and not GENERATED.match_file(name):
                left_out[f"/app/{name}"] = f"which {ignorer} names"
                if path.is_dir() and not why_left_out(path, name, repository.resolve()):
                    files[f"{name}/"] = b""
            elif reason := why_left_out(path, name, repository.resolve()):
                left_out[f"/app/{name}"] = reason
            elif path.resolve() in private and path.suffix != ".py":
                left_out[f"/app/{name}"] = "which may hold secrets"
            elif path.is_file():
                files[name] = path.read_bytes()
            elif path.is_dir():
                files[f"{name}/"] = b""
                visit(path, rules, [*above, path.resolve()], has_rule)

    outer = [rule for parent in reversed(top.parents) if parent.is_relative_to(repository) for rule in rules_of(parent)]
    outer = rules_of(repository, ".git/info/exclude") + outer
    # A project that its repository ignores as a whole is still meant to be built.
    visit(top, [] if top != repository and is_ignored(top, outer) else outer, [top.resolve()], False)
    return files, left_out


def summary(left_out: dict[str, str]) -> list[str]:
    """One line for each reason."""
    lines = []
    for reason in sorted(set(left_out.values())):
        names = [path.removeprefix("/app/") for path, its_reason in left_out.items() if its_reason == reason]
        more = f" and {len(names) - NAMES_SHOWN_MAX} more" if len(names) > NAMES_SHOWN_MAX else ""
        lines.append(f"leaving out each file {reason}: {', '.join(names[:NAMES_SHOWN_MAX])}{more}")
    return lines


def tracked_paths(top: Path) -> set[str]:
    """With their directories. No rule of .gitignore applies to them."""
    try:
        listed = subprocess.run(["git", "ls-files", "-z", "--recurse-submodules"], cwd=top, capture_output=True, check=False).stdout
    except FileNotFoundError:
        return set()
    return {str(path) for name in os.fsdecode(listed).split("\0") for path in (Path(name), *Path(name).parents)}


def is_of_tools(path: Path, target: Path) -> bool:
    """Also what is not there, such as the link with which an editor locks a file."""
    is_output = path == target or path.name.startswith(f".{target.name}.")
    if OF_TOOLS.match_file(path.name) or is_output or not os.path.exists(path):
        return True
    if path.suffix == ".wasm" and path.is_file():
        return path.read_bytes().startswith(COMPONENT_HEADER)
    return os.path.exists(path / "pyvenv.cfg") or os.path.exists(path / "conda-meta")


def rules_of(directory: Path, name: str = ".gitignore") -> Rules:
    file = directory / name
    lines = list(filter(is_pattern, text_of(file).splitlines())) if os.path.isfile(file) else []
    return [(directory, patterns(lines))] if lines else []


def is_pattern(line: str) -> bool:
    """git skips a line that is none."""
    try:
        patterns([line])
    except (ValueError, re.error):
        return False
    return True


def is_ignored(path: Path, rules: Rules) -> bool:
    verdicts = (spec.check_file(str(path.relative_to(base)) + ("/" if path.is_dir() else "")).include for base, spec in reversed(rules))
    return next((verdict for verdict in verdicts if verdict is not None), False)


def why_left_out(path: Path, name: str, repository: Path) -> str | None:
    """A link is judged by its own name and by that of its target."""
    real = path.resolve()
    if not real.is_relative_to(repository):
        return "which links to a place outside the project"
    names = [path.name, *(Path(os.path.relpath(real, path.parent.resolve())).parts if path.is_symlink() else [])]
    if any(part.startswith(".") and part not in (".", "..", ".well-known") for part in names):
        return "which is hidden"
    if path.name == "node_modules":
        return "which npm has installed"
    if not path.is_file() or real.suffix == ".py":
        return None
    if path.suffix in (".so", ".pyd"):
        return "which has native code"
    if any(PRIVATE.match_file(part.lower()) for part in (path.name, real.name)):
        return "which may hold secrets"
    text = decode(path.read_bytes())
    has_login = PACKAGE_LISTS.match_file(name.lower()) and URL_WITH_LOGIN.search(text)
    return "which may hold secrets" if has_login or PRIVATE_TEXT.search(text) else None
