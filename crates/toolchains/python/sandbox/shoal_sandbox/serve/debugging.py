"""Hides the debug pages that applications show on any server. `listening` handles those that belong to a server."""

import functools
import inspect
import sys
from typing import Any, NoReturn

from ..patching import after_import, replace

NO_RELOADER = "the files of a sandbox do not change; `shoal dev` builds again"

# The program expects to be reachable only from its own machine, but its route may be public.
NO_DEBUG_PAGE = "it would show the source code to every client; tracebacks are in the log"


@functools.cache
def warn_of_ignored(option: str, reason: str) -> None:
    print(f"warning: {option} is ignored, because {reason}", file=sys.stderr)


@after_import("starlette.middleware.errors")
def adapt_starlette(errors: Any) -> None:
    standard = errors.ServerErrorMiddleware.__init__

    @functools.wraps(standard)
    def create(middleware: Any, *arguments: Any, **options: Any) -> None:
        standard(middleware, *arguments, **options)
        if middleware.debug:
            warn_of_ignored("the debug page of Starlette and FastAPI", NO_DEBUG_PAGE)
            middleware.debug = False

    replace(errors.ServerErrorMiddleware, __init__=create)


@after_import("litestar.exceptions.responses._debug_response")
def adapt_litestar(module: Any) -> None:
    def create_debug_response(request: Any, exc: Exception) -> Any:
        warn_of_ignored("Litestar's debug page", NO_DEBUG_PAGE)
        return sys.modules[module.__package__].create_exception_response(request, exc)

    module.create_debug_response = create_debug_response


@after_import("quart.asgi")
def adapt_quart(asgi: Any) -> None:
    async def leave_to_server(error: Exception) -> NoReturn:
        warn_of_ignored("Quart's debug page", NO_DEBUG_PAGE)
        raise error

    asgi.traceback_response = leave_to_server


@after_import("bottle")
def adapt_bottle(bottle: Any) -> None:
    standard_run = bottle.run

    def debug(mode: object = True) -> None:
        if mode:
            warn_of_ignored("Bottle's debug mode", NO_DEBUG_PAGE)

    @functools.wraps(standard_run)
    def run(*arguments: Any, **options: Any) -> None:
        call = inspect.signature(standard_run).bind(*arguments, **options)
        if call.arguments.get("reloader"):
            warn_of_ignored("Bottle's reloader", NO_RELOADER)
            call.arguments["reloader"] = False
        standard_run(*call.args, **call.kwargs)

    bottle.debug = bottle._debug = debug
    bottle.run = run
