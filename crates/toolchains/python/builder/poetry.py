"""Reads the dependencies of `[tool.poetry]`. Poetry's own backend tells them only for a project that can be built as a package."""

import re
from pathlib import Path
from typing import Any

COMPARISON = re.compile(r"(\^|~=|~|[<>=!]=?|)\s*(\d[\w.*+!]*)")


def lines_of(poetry: dict[str, Any], directory: Path) -> list[str]:
    """Those of a requirements file."""
    lines = [f"--extra-index-url {source['url']}" for source in poetry.get("source", []) if "url" in source]
    for name, wanted in poetry["dependencies"].items():
        choices = [{"version": wanted}] if isinstance(wanted, str) else wanted if isinstance(wanted, list) else [wanted]
        lines += [line_of(name, choice, directory) for choice in choices if name != "python" and not choice.get("optional")]
    return lines


def line_of(name: str, wanted: dict[str, Any], directory: Path) -> str:
    if "git" in wanted:
        revision = next((f"@{wanted[key]}" for key in ("rev", "tag", "branch") if key in wanted), "")
        below = f"#subdirectory={wanted['subdirectory']}" if "subdirectory" in wanted else ""
        url = re.sub(r"^([\w-]+@[\w.-]+):", r"ssh://\1/", wanted["git"])
        source = f" @ git+{url}{revision}{below}"
    elif "path" in wanted or "url" in wanted:
        source = f" @ {wanted.get('url') or (directory / wanted['path']).resolve().as_uri()}"
    else:
        source = ",".join(operator + version for operator, version in comparisons(wanted.get("version", "*")))
    markers = [f"python_version {operator} '{version}'" for operator, version in comparisons(wanted.get("python", "*"))]
    markers += [form.format(wanted[key]) for key, form in [("platform", "sys_platform == '{}'"), ("markers", "({})")] if key in wanted]
    extras = f"[{','.join(wanted['extras'])}]" if wanted.get("extras") else ""
    return " ; ".join(filter(None, [name + extras + source, " and ".join(markers)]))


def comparisons(constraint: str) -> list[tuple[str, str]]:
    """pip has no alternatives, so among those the lock file decides."""
    found = []
    for operator, version in [] if "|" in constraint else COMPARISON.findall(constraint):
        if operator in ("^", "~"):
            version = version.removesuffix(".*")
            numbers = [int(number) for number in re.findall(r"(?:^|\.)(\d+)", version)]
            fixed = next((at for at, number in enumerate(numbers) if number), len(numbers)) if operator == "^" else 1
            *same, last = numbers[: fixed + 1]
            found += [(">=", version), ("<", ".".join(map(str, [*same, last + 1])))]
        else:
            found.append((operator if operator not in ("", "=") else "==", version))
    return found
