"""A request of the node, and the response to it."""

from collections.abc import Iterable

from componentize_py_types import Ok
from wit_world.imports import wasi_http_types as wasi

from ..http.messages import IncomingBody, OutgoingBody, to_fields
from ..net.channels import close_all, drop

FAILURE = b"Internal Server Error"

# The node sends this method to start the program and to keep it running.
WAKE_METHOD = "SHOAL-WAKE"


class Exchange:
    def __init__(self, request: wasi.IncomingRequest, answer: wasi.ResponseOutparam) -> None:
        self.request = request
        self.answer = answer
        method = request.method()
        self.method = method.value if isinstance(method, wasi.Method_Other) else type(method).__name__.removeprefix("Method_").upper()
        self.path, _, self.query = (request.path_with_query() or "/").partition("?")
        self.scheme = "https" if isinstance(request.scheme(), wasi.Scheme_Https) else "http"
        self.authority = request.authority() or "localhost"
        with request.headers() as fields:
            self.headers = fields.entries()
        self.incoming: IncomingBody | None = None
        self.outgoing: OutgoingBody | None = None
        self.has_answered = False
        self.is_finished = False

    def server(self) -> tuple[str, int]:
        host, _, port = self.authority.rpartition(":")
        return (host, int(port)) if host and port.isdigit() else (self.authority, 443 if self.scheme == "https" else 80)

    def client(self) -> str:
        """The gateway adds the address of its peer last. Earlier ones are what the peer has claimed."""
        chain = [value for name, value in self.headers if name == "x-forwarded-for"]
        return chain[-1].rpartition(b",")[2].strip().decode("latin-1") if chain else "0.0.0.0"

    def body(self) -> IncomingBody:
        self.incoming = self.incoming or IncomingBody(self.request.consume())
        return self.incoming

    def start(self, status: int, headers: Iterable[tuple[str, bytes]]) -> None:
        """Afterwards `outgoing` is None if the response cannot have a body."""
        if not 200 <= status <= 999:
            raise ValueError(f"{status} is not the status of a response")
        response = wasi.OutgoingResponse(to_fields(headers))
        if status != 200:
            response.set_status_code(status)
        if self.method != "HEAD" and status not in (204, 304):
            self.outgoing = OutgoingBody(response.body())
        self.has_answered = True
        wasi.ResponseOutparam.set(self.answer, Ok(response))

    def has_client_left(self) -> bool:
        """The node tells only by closing the body of a response that has begun."""
        try:
            if self.outgoing:
                self.outgoing.write(memoryview(b""))
        except OSError:
            return True
        return False

    def finish(self) -> None:
        body, self.outgoing, self.is_finished = self.outgoing, None, True
        if body:
            body.finish()

    def answer_wake(self, next_in_seconds: float | None = None) -> None:
        self.start(204, [] if next_in_seconds is None else [("shoal-wake-after", b"%d" % (next_in_seconds * 1000 + 1))])
        self.finish()

    def fail_if_unanswered(self) -> None:
        if not self.has_answered:
            self.start(500, [("content-type", b"text/plain; charset=utf-8"), ("content-length", b"%d" % len(FAILURE))])
            if self.outgoing:
                self.outgoing.write_all(FAILURE)
            self.finish()

    def close(self) -> None:
        """A response that has not begun becomes an error, and one that is not finished is cut."""
        self.fail_if_unanswered()
        close_all(self.outgoing, self.incoming)
        self.outgoing = self.incoming = None
        self.is_finished = True
        drop(self.request)
