"""Keeps a Django project with the settings for development off public hosts. Settings often depend on the environment, so only the
running program can judge them."""

import functools
import os
import re
import sys
from collections.abc import Iterable
from typing import Any

from ..patching import after_import, replace

# The node sets it to a host through which other machines reach the component.
PUBLIC_HOST = "SHOAL_PUBLIC_HOST"

# Links and triggers use the domain `internal`.
PRIVATE_AUTHORITY = re.compile(r"(localhost|.+\.localhost|.+\.internal)\.?(:\d*)?", re.IGNORECASE)

# The node sets it on a call that may come from another app, whose routes it does not know.
INDIRECT_HEADER = "shoal-indirect"

GENERATED_KEY = "django-insecure-"


def dangers(settings: Any) -> list[str]:
    found = []
    if settings.DEBUG:
        found.append("`DEBUG` shows its settings and source code: set `DEBUG = False`, and add the host and `.internal` to `ALLOWED_HOSTS`")
    # `settings` itself raises an error for an empty key, which a project may never use.
    keys = [settings._wrapped.SECRET_KEY, *getattr(settings, "SECRET_KEY_FALLBACKS", ())]
    if any(os.fsdecode(key).startswith(GENERATED_KEY) for key in keys if isinstance(key, str | bytes)):
        found.append(f"its `{GENERATED_KEY}` key lets anybody who has the source forge sessions: read a new `SECRET_KEY` from a Secret")
    return found


def public_host(host: str | None) -> str | None:
    if host and PRIVATE_AUTHORITY.fullmatch(host):
        return f"the host {host!r}, which --public-localhost opens to other machines"
    return f"the public host {host!r}" if host else None


def refusal(clients: str | None) -> str | None:
    if not clients or "django.core.handlers.base" not in sys.modules:
        return None
    settings = sys.modules["django.conf"].settings
    found = dangers(settings) if settings.configured else []
    return f"E0318: Django must not serve {clients}; {'; '.join(found)}" if found else None


def check_start() -> None:
    """Ends the program, which fails its deployment."""
    if reason := refusal(public_host(os.environ.get(PUBLIC_HOST))):
        sys.exit(reason)


def check_request(authority: str, headers: Iterable[tuple[str, bytes]]) -> None:
    """Settings can change after the start, another app can link to it later, and a node before 0.6 names no host."""
    if "django.core.handlers.base" not in sys.modules:
        return
    clients = public_host(os.environ.get(PUBLIC_HOST) or (None if PRIVATE_AUTHORITY.fullmatch(authority) else authority))
    if not clients and any(name == INDIRECT_HEADER for name, _ in headers):
        clients = "a call from another app or over several links, which may have a public host"
    if reason := refusal(clients):
        raise RuntimeError(reason)


@after_import("django.core.handlers.base")
def check_each_handler(base: Any) -> None:
    """A program may create its handler only in its first request."""
    standard = base.BaseHandler.load_middleware

    @functools.wraps(standard)
    def load_middleware(*arguments: Any, **options: Any) -> None:
        check_start()
        standard(*arguments, **options)

    replace(base.BaseHandler, load_middleware=load_middleware)


def check_in_handlers() -> None:
    """With `listen`, a request goes from the program's own server to Django."""
    after_import("django.core.handlers.asgi")(check_asgi_requests)
    after_import("django.core.handlers.wsgi")(check_wsgi_requests)


def check_asgi_requests(module: Any) -> None:
    standard = module.ASGIHandler.handle

    async def handle(handler: Any, scope: dict[str, Any], *arguments: Any) -> None:
        headers = {name.decode("latin-1"): value for name, value in scope["headers"]}
        check_request(headers.get("host", b"localhost").decode("latin-1"), headers.items())
        await standard(handler, scope, *arguments)

    replace(module.ASGIHandler, handle=handle)


def check_wsgi_requests(module: Any) -> None:
    standard = module.WSGIHandler.__call__

    def call(handler: Any, environ: dict[str, Any], start_response: Any) -> Any:
        names = (key.removeprefix("HTTP_").replace("_", "-").lower() for key in environ if key.startswith("HTTP_"))
        check_request(environ.get("HTTP_HOST", "localhost"), ((name, b"") for name in names))
        return standard(handler, environ, start_response)

    replace(module.WSGIHandler, __call__=call)
