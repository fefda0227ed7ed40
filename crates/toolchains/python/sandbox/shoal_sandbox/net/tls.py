"""Connects OpenSSL, which knows neither the sockets nor the files of a sandbox, to both."""

import _ssl
import os
import ssl
from collections.abc import Buffer, Callable
from typing import Any

from ..patching import replace
from .channels import PIECE_BYTES
from .sockets import Socket

# Mozilla's authorities, as certifi has them.
PUBLIC_ROOTS = "/python/cacert.pem"

Base: Any = _ssl._SSLContext


class Session:
    """What `SSLSocket` knows as `_sslobj`: a session in memory, whose records are moved to and from the socket."""

    def __init__(self, context: ssl.SSLContext, server_side: bool, server_hostname: str | None, **options: Any) -> None:
        self.incoming, self.outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self.inner = wrap_bio(context, self.incoming, self.outgoing, server_side, server_hostname, **options)

    @property
    def transport(self) -> Any:
        """OpenSSL has a weak reference to it, so that a socket which nobody uses is closed at once."""
        return self.inner.owner

    def __getattr__(self, name: str) -> Any:
        return getattr(self.inner, name)

    def drive[Result](self, step: Callable[..., Result], *arguments: Any) -> Result:
        while True:
            try:
                return step(*arguments)
            except ssl.SSLWantReadError:
                pass
            finally:
                self.flush()
            try:
                records = Socket.recv(self.transport, PIECE_BYTES)
            except BlockingIOError:
                raise ssl.SSLWantReadError(ssl.SSL_ERROR_WANT_READ, "The operation did not complete (read)") from None
            if records:
                self.incoming.write(records)
            else:
                self.incoming.write_eof()

    def flush(self) -> None:
        """Also blocks for a socket that does not: OpenSSL has counted the records as sent."""
        if self.outgoing.pending:
            timeout = self.transport.gettimeout()
            self.transport.settimeout(timeout or None)
            try:
                Socket.sendall(self.transport, self.outgoing.read())
            finally:
                self.transport.settimeout(timeout)

    def do_handshake(self) -> None:
        self.drive(self.inner.do_handshake)
        self.give_back()

    def shutdown(self) -> Any:
        self.drive(self.inner.shutdown)
        return self.transport

    def write(self, data: Buffer) -> int:
        written: int = self.drive(self.inner.write, data)
        return written

    def read(self, *arguments: Any) -> Any:
        result = self.drive(self.inner.read, *arguments)
        self.give_back()
        return result

    def give_back(self) -> None:
        """Records that OpenSSL has not begun return to the socket, where `select` sees them."""
        if self.incoming.pending:
            self.transport._connection.received[:0] = self.incoming.read()


def wrap_bio(context: ssl.SSLContext, *arguments: Any, **options: Any) -> Any:
    """Reading the public roots takes a tenth of a second, and most contexts leave their connections to the node."""
    if context.verify_mode != ssl.CERT_NONE and (path := vars(context).pop("_public_roots", None)):
        load_authorities(context, path)
    return Base._wrap_bio(context, *arguments, **options)


def load_authorities(context: ssl.SSLContext, path: Any) -> None:
    with open(path, encoding="ascii", errors="ignore") as file:
        Base.load_verify_locations(context, cadata=file.read())


def is_public_roots(path: Any) -> bool:
    """certifi, botocore and Shoal call their copy so."""
    name = os.fsdecode(path)
    return name.startswith(("/packages/", "/python/")) and name.endswith("/cacert.pem")


def load_verify_locations(context: ssl.SSLContext, cafile: Any = None, capath: Any = None, cadata: Any = None) -> None:
    if cafile and is_public_roots(cafile):
        replace(context, _public_roots=cafile)
    elif cafile:
        load_authorities(context, cafile)
        replace(context, _is_private=True)
    for entry in os.scandir(capath) if capath else ():
        load_verify_locations(context, entry.path)
    if cadata is not None or not (cafile or capath):
        Base.load_verify_locations(context, cadata=cadata)
        replace(context, _is_private=True)


def set_default_verify_paths(context: ssl.SSLContext) -> None:
    load_verify_locations(context, os.environ.get("SSL_CERT_FILE") or PUBLIC_ROOTS, os.environ.get("SSL_CERT_DIR"))


def load_cert_chain(context: ssl.SSLContext, *arguments: Any, **options: Any) -> None:
    Base.load_cert_chain(context, *arguments, **options)
    replace(context, _is_private=True)


def is_ordinary(context: ssl.SSLContext | None) -> bool:
    """Whether the node's check of a certificate is what the program asks for."""
    return context is None or (context.verify_mode == ssl.CERT_REQUIRED and not getattr(context, "_is_private", False))


def wrap_socket(context: ssl.SSLContext, _: Socket, *arguments: Any, **options: Any) -> Session:
    return Session(context, *arguments, **options)


def install() -> None:
    replace(ssl.SSLContext, _wrap_socket=wrap_socket, _wrap_bio=wrap_bio, load_cert_chain=load_cert_chain)
    replace(ssl.SSLContext, load_verify_locations=load_verify_locations, set_default_verify_paths=set_default_verify_paths)
