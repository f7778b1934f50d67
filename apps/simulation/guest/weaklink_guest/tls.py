"""TLS over simulated sockets.

OpenSSL works on memory buffers, whose contents travel over a simulated socket. Its randomness comes
from the simulation, so a seed always gives the same bytes.
"""

import ctypes
import sys
import weakref

from weaklink_guest import channel, clock
from weaklink_guest.patching import patch

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from ssl import SSLContext, SSLSession, SSLSocket
    from types import ModuleType
    from typing import Any, TypeVar

    from _typeshed import ReadableBuffer

    from weaklink_guest import sockets

    T = TypeVar("T")


class _RandMethod(ctypes.Structure):
    """RAND_METHOD of openssl/rand.h."""

    Fill = ctypes.CFUNCTYPE(ctypes.c_int, ctypes.c_void_p, ctypes.c_int)
    Status = ctypes.CFUNCTYPE(ctypes.c_int)
    _fields_ = [
        ("seed", ctypes.c_void_p),
        ("bytes", Fill),
        ("cleanup", ctypes.c_void_p),
        ("add", ctypes.c_void_p),
        ("pseudorand", Fill),
        ("status", Status),
    ]


def _fill_random(buffer: int, size: int) -> int:
    """Write `size` seeded random bytes to the address `buffer` for OpenSSL. Return 1 (success)."""
    ctypes.memmove(buffer, clock.system_rng.getrandbits(size * 8).to_bytes(size, "little"), size)
    return 1


_fill_callback = _RandMethod.Fill(_fill_random)
_status_callback = _RandMethod.Status(lambda: 1)
_RAND_METHOD = _RandMethod(bytes=_fill_callback, pseudorand=_fill_callback, status=_status_callback)


class _TlsLayer:
    """A replacement for the result of `SSLContext._wrap_socket`, built on `_wrap_bio`.

    `ssl` is the `ssl` module, and `context` is an `SSLContext`. The other arguments are passed on
    to OpenSSL, as in `SSLContext.wrap_bio`.
    """

    def __init__(
        self,
        ssl: "Any",
        context: "Any",
        sock: "SSLSocket",
        server_side: bool,
        server_hostname: "str | None",
        owner: "SSLSocket | None",
        session: "SSLSession | None",
    ) -> None:
        self._ssl = ssl
        self._sock = weakref.ref(sock)
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = context._wrap_bio(
            self._incoming,
            self._outgoing,
            server_side=server_side,
            server_hostname=server_hostname,
            owner=owner,
            session=session,
        )

    def __getattr__(self, name: str) -> "Any":
        """Delegate all other attributes to the underlying OpenSSL connection object."""
        return getattr(self._tls, name)

    @property
    def context(self) -> "Any":
        """The `SSLContext` of this connection."""
        return self._tls.context

    @context.setter
    def context(self, context: "Any") -> None:
        """Replace the `SSLContext` of this connection."""
        self._tls.context = context

    @property
    def _raw_socket(self) -> "sockets.Socket":
        """The underlying socket, which bypasses encryption."""
        plain: Any = super(self._ssl.SSLSocket, self._sock())
        raw: sockets.Socket = plain
        return raw

    def _flush(self) -> None:
        """Send the encrypted bytes that OpenSSL has produced over the simulated socket."""
        if self._outgoing.pending:
            self._raw_socket._send_unbounded(self._outgoing.read())

    def _call_with_io(self, function: "Callable[..., T]", *args: object) -> "T":
        """Call an OpenSSL function, exchanging data with the socket until it completes."""
        while True:
            try:
                return function(*args)
            except self._ssl.SSLWantReadError:
                self._flush()
                try:
                    data = self._raw_socket.recv(65536)
                except BlockingIOError:
                    message = "The operation did not complete (read)"
                    raise self._ssl.SSLWantReadError(
                        self._ssl.SSL_ERROR_WANT_READ, message
                    ) from None
                if data:
                    self._incoming.write(data)
                else:
                    self._incoming.write_eof()
            finally:
                self._flush()

    def do_handshake(self) -> None:
        self._call_with_io(self._tls.do_handshake)

    def read(self, *args: object) -> "Any":
        """Read and decrypt data, with the arguments and result of `ssl.SSLObject.read`."""
        return self._call_with_io(self._tls.read, *args)

    def write(self, data: "ReadableBuffer") -> int:
        try:
            self._raw_socket.send(b"")  # Blocks or raises if the send buffer is full.
        except BlockingIOError:
            message = "The operation did not complete (write)"
            raise self._ssl.SSLWantWriteError(self._ssl.SSL_ERROR_WANT_WRITE, message) from None
        written: int = self._call_with_io(self._tls.write, data)
        return written

    def shutdown(self) -> "SSLSocket | None":
        """Perform the TLS closing handshake, and return the underlying socket."""
        try:
            self._call_with_io(self._tls.shutdown)
        except self._ssl.SSLError:
            pass  # The peer closed the connection without a TLS shutdown.
        return self._sock()


def patch_ssl(ssl: "ModuleType") -> None:
    """Make the `ssl` module use simulated sockets and deterministic randomness."""
    library = ctypes.CDLL(getattr(sys.modules["_ssl"], "__file__", None))
    if hasattr(library, "RAND_set_rand_method"):
        library.RAND_set_rand_method(ctypes.byref(_RAND_METHOD))
    else:
        channel.add_note(
            "the randomness of this Python's TLS library cannot be seeded, so replays may differ"
        )

    def wrap_socket(
        self: "SSLContext",
        sock: "SSLSocket",
        server_side: bool,
        server_hostname: "str | None" = None,
        *,
        owner: "SSLSocket | None" = None,
        session: "SSLSession | None" = None,
    ) -> "_TlsLayer":
        return _TlsLayer(ssl, self, sock, server_side, server_hostname, owner, session)

    def wrap_bio(
        self: "SSLContext",
        *args: object,
        server_side: bool = False,
        _wrap_bio: "Callable[..., object]" = ssl.SSLContext._wrap_bio,
        **kwargs: object,
    ) -> object:
        if server_side:
            # Tickets contain the C library's time, which may be real.
            self.options |= ssl.OP_NO_TICKET
        return _wrap_bio(self, *args, server_side=server_side, **kwargs)

    patch(ssl.SSLContext, _wrap_socket=wrap_socket, _wrap_bio=wrap_bio)
