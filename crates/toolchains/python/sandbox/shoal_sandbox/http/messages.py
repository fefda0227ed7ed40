"""What incoming and outgoing messages share: headers, bodies and errors."""

import errno
import re
import socket
import ssl
from collections.abc import Iterable

from componentize_py_types import Err
from wit_world.imports import wasi_http_types as wasi
from wit_world.imports.error import Error

from ..net.channels import drop, error
from ..net.streams import Input, Output
from ..patching import replace

type Headers = list[tuple[str, bytes]]

# The node keeps these for itself, and WASI refuses them.
OF_CONNECTION = frozenset(
    "connection host http2-settings keep-alive proxy-authenticate proxy-authorization proxy-connection te transfer-encoding upgrade".split()
)


def to_fields(headers: Iterable[tuple[str, bytes]]) -> wasi.Fields:
    kept = [(lower, value.strip(b" \t")) for name, value in headers if (lower := name.lower()) not in OF_CONNECTION]
    try:
        return wasi.Fields.from_list(kept)
    except Err:
        raise ValueError(f"one of the headers {[name for name, _ in kept]} is not valid in HTTP") from None


def explain(code: wasi.ErrorCode, origin: str) -> OSError:
    """The exception that a socket would have raised. `is_before_sending` tells that the request has not left the node."""
    failure: OSError
    match code:
        case wasi.ErrorCode_HttpRequestDenied() | wasi.ErrorCode_DestinationIpProhibited():
            failure = error(errno.EACCES, f"Permission denied: no link and no rule in `egress.allow` of the manifest allows {origin}")
        case wasi.ErrorCode_ConnectionRefused():
            failure = error(errno.ECONNREFUSED)
        case wasi.ErrorCode_DnsError() | wasi.ErrorCode_DnsTimeout() | wasi.ErrorCode_DestinationNotFound():
            failure = socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        case wasi.ErrorCode_DestinationUnavailable() | wasi.ErrorCode_DestinationIpUnroutable():
            failure = error(errno.EHOSTUNREACH)
        case wasi.ErrorCode_TlsCertificateError():
            failure = ssl.SSLCertVerificationError(ssl.SSL_ERROR_SSL, f"[SSL: CERTIFICATE_VERIFY_FAILED] the node does not trust {origin}")
        case wasi.ErrorCode_TlsProtocolError() | wasi.ErrorCode_TlsAlertReceived():
            failure = ssl.SSLError(ssl.SSL_ERROR_SSL, f"the TLS handshake with {origin} failed")
        case wasi.ErrorCode_ConnectionTimeout():
            failure = TimeoutError("timed out")
        case wasi.ErrorCode_ConnectionReadTimeout() | wasi.ErrorCode_ConnectionWriteTimeout() | wasi.ErrorCode_HttpResponseTimeout():
            return TimeoutError("timed out")
        case _:
            words = re.sub("(?<=.)([A-Z])", r" \1", type(code).__name__.removeprefix("ErrorCode_")).lower()
            return error(errno.ECONNRESET, f"{origin}: {words} {getattr(code, 'value', None) or ''}".strip())
    replace(failure, is_before_sending=True)
    return failure


def broken_body(cause: Error | None) -> OSError:
    code = wasi.http_error_code(cause) if cause else None
    return explain(code, "the body") if code else error(errno.ECONNRESET if cause else errno.EPIPE)


class IncomingBody(Input):
    def __init__(self, body: wasi.IncomingBody) -> None:
        super().__init__(body.stream(), broken_body)
        self.body = body

    def close(self) -> None:
        super().close()
        drop(self.body)


class OutgoingBody(Output):
    def __init__(self, body: wasi.OutgoingBody) -> None:
        super().__init__(body.write(), broken_body)
        self.body = body

    def finish(self) -> None:
        super().close()
        try:
            wasi.OutgoingBody.finish(self.body, None)
        except Err:
            raise error(errno.EPIPE, "the body does not have the length of its Content-Length") from None

    def close(self) -> None:
        """The receiver sees that the body is not complete."""
        super().close()
        drop(self.body)
