"""Serves the functions of the guides as `/FUNCTION?ARGUMENT`."""

import json
from collections.abc import Callable
from wsgiref.types import StartResponse, WSGIEnvironment

from sqlalchemy.exc import DatabaseError

import database
import uploads


def order(item: str) -> str:
    try:
        database.order(item)
    except DatabaseError as error:
        return str(error)
    return "ordered"


ROUTES: dict[str, Callable[[str], object]] = {
    "/order": order,
    "/stock": database.stock,
    "/upload": lambda size: json.dumps(uploads.create_upload(int(size))),
    "/size": uploads.uploaded_size,
    "/download": uploads.download_url,
}


def app(environ: WSGIEnvironment, start_response: StartResponse) -> list[bytes]:
    result = ROUTES.get(environ["PATH_INFO"], str)(environ["QUERY_STRING"])
    start_response("200 OK", [])
    return [str(result).encode()]
