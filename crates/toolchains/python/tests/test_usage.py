"""A package is unused only if nothing that the project can reach names it."""

import unittest

import usage
from support import project_with

# The source of each package, its requirement and its entry points.
PACKAGES = {
    "web": ("import os.path as path, first\nHASHER = 'second.hasher'\nentry_points(group='plugins.web')  # unlike left", "", ""),
    "first": ("def later():\n    from third.part import name", "Requires-Dist: Fourth>=1\nRequires-Dist: left; extra == 'test'", ""),
    "second": ("", "", ""),
    "third": ("", "", ""),
    "fourth": ("", "", ""),
    "plugin": ("", "", "[plugins.web]\nname = plugin"),
    "left": ("import web, behind", "", "[console_scripts]\nleft = left:main"),
    "behind": ("", "", ""),
}


def unused_by(project_files: dict[str, bytes]) -> set[str]:
    files = {}
    for name, (source, requirement, entry_points) in PACKAGES.items():
        files[f"{name}/__init__.py"] = source
        files[f"{name}-1.dist-info/METADATA"] = f"Name: {name}\nVersion: 1\n{requirement}"
        files[f"{name}-1.dist-info/RECORD"] = f"{name}/__init__.py,,"
        files[f"{name}-1.dist-info/entry_points.txt"] = entry_points
    with project_with(files) as top:
        return usage.unused(usage.describe(top), project_files)


class Usage(unittest.TestCase):
    def test_imports_strings_requirements_and_entry_points_are_followed(self) -> None:
        self.assertEqual(unused_by({"app.py": b"import web"}), {"left", "behind"})

    def test_settings_name_modules_and_lists_of_packages_do_not(self) -> None:
        self.assertEqual(unused_by({"logging.ini": b"class = left.Handler"}), set())
        lists = dict.fromkeys(["requirements.txt", "api/pyproject.toml", "setup.py", "uv.lock"], b"left")
        self.assertEqual(unused_by(lists), set(PACKAGES))
