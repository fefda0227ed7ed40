"""Serves the static files of a Django project, as `manage.py runserver` does. No production server of Django serves them."""

import sys
from importlib import import_module
from typing import Any
from urllib.parse import unquote

from ..patching import replace


def wrap(application: Any, is_asgi: bool) -> Any:
    """A path that no finder knows goes to `application`, which may serve the output of `collectstatic`."""
    if "django.apps" not in sys.modules or not sys.modules["django.apps"].apps.is_installed("django.contrib.staticfiles"):
        print("warning: DJANGO_SERVE_STATIC has no effect, because `django.contrib.staticfiles` is not installed", file=sys.stderr)
        return application
    handlers, finders = (import_module(f"django.contrib.staticfiles.{name}") for name in ("handlers", "finders"))
    use_original_names()
    standard: Any = handlers.ASGIStaticFilesHandler if is_asgi else handlers.StaticFilesHandler

    def should_handle(handler: Any, path: str) -> bool:
        if not standard._should_handle(handler, path):
            return False
        name = unquote(path.removeprefix(handler.base_url.path))
        # A finder raises an error for a path outside its directory.
        return not name.startswith("/") and ".." not in name.split("/") and "\0" not in name and bool(finders.find(name))

    return type("StaticFiles", (standard,), {"_should_handle": should_handle})(application)


def use_original_names() -> None:
    """Without `collectstatic`, a storage with a manifest has no names with hashes, and would fail every page."""
    storage = import_module("django.contrib.staticfiles.storage").ManifestFilesMixin
    stored_name = storage.stored_name
    replace(storage, stored_name=lambda self, name: stored_name(self, name) if self.hashed_files else name)
