"""Does the work that frameworks defer to their first request, so that the result is in the image. No request is made."""

import sys
from collections.abc import Callable
from importlib import import_module
from typing import Any


def django(_: Any) -> None:
    if not import_module("django.apps").apps.ready:
        return
    settings = import_module("django.conf").settings
    # Reading these properties imports the views, the template tags and the context processors.
    _ = import_module("django.urls").get_resolver().reverse_dict
    backends = import_module("django.template").engines.all()
    _ = [backend.engine.template_context_processors for backend in backends if hasattr(backend, "engine")]
    import_module("django.db.models.sql.compiler")
    for app, setting in [("sessions", "SESSION_SERIALIZER"), ("messages", "MESSAGE_STORAGE")]:
        if f"django.contrib.{app}" in settings.INSTALLED_APPS:
            import_module(getattr(settings, setting).rpartition(".")[0])


def flask(application: Any) -> None:
    if isinstance(application, import_module("flask").Flask):
        application.url_map.update()


def starlette(_: Any) -> None:
    import_module("anyio._backends._asyncio")


def fastapi(application: Any) -> None:
    # Recent versions build the routes of included routers on first use.
    if build_routes := getattr(import_module("fastapi.routing"), "iter_route_contexts", None):
        list(build_routes(getattr(application, "routes", [])))


# A step runs if the program has imported its module.
STEPS: dict[str, Callable[[Any], None]] = {
    "django.core.handlers.base": django,
    "flask.app": flask,
    "starlette.routing": starlette,
    "fastapi.routing": fastapi,
}


def warm_up(application: Any) -> None:
    for module, step in STEPS.items():
        if module in sys.modules:
            try:
                step(application)
            except Exception as failure:
                # The framework repeats the work, so only the requests that need it fail, as without preloading.
                print(f"warning: {step.__name__} could not be initialized before the first request: {failure!r}", file=sys.stderr)
