"""TLS. OpenSSL works in memory, in the program's process, and a simulated socket carries what it
makes. Its chance is the world's, so that a seed gives the same bytes."""

import ctypes
import sys
import weakref

from weaklink_guest import channel, clock


class _Method(ctypes.Structure):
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


def _fill(into, size):
    ctypes.memmove(into, clock.system.getrandbits(size * 8).to_bytes(size, "little"), size)
    return 1


_fill_c, _status_c = _Method.Fill(_fill), _Method.Status(lambda: 1)
_METHOD = _Method(bytes=_fill_c, pseudorand=_fill_c, status=_status_c)


class _Layer:
    """What SSLContext._wrap_socket returns, made of a simulated socket and of what _wrap_bio
    returns."""

    def __init__(self, ssl, context, sock, server_side, name, owner, session):
        self._ssl, self._sock = ssl, weakref.ref(sock)
        self._in, self._out = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context._wrap_bio(
            self._in,
            self._out,
            server_side=server_side,
            server_hostname=name,
            owner=owner,
            session=session,
        )

    def __getattr__(self, name):
        return getattr(self._tls, name)

    @property
    def context(self):
        return self._tls.context

    @context.setter
    def context(self, context):
        self._tls.context = context

    @property
    def _below(self):
        """The socket, without what it encrypts."""
        return super(self._ssl.SSLSocket, self._sock())

    def _flush(self):
        if self._out.pending:
            self._below._push(self._out.read())

    def _do(self, call, *args):
        """Call OpenSSL until it is content with what has come."""
        while True:
            try:
                return call(*args)
            except self._ssl.SSLWantReadError:
                self._flush()
                try:
                    data = self._below.recv(65536)
                except BlockingIOError:
                    what = "The operation did not complete (read)"
                    raise self._ssl.SSLWantReadError(self._ssl.SSL_ERROR_WANT_READ, what) from None
                if data:
                    self._in.write(data)
                else:
                    self._in.write_eof()
            finally:
                self._flush()

    def do_handshake(self):
        return self._do(self._tls.do_handshake)

    def read(self, *args):
        return self._do(self._tls.read, *args)

    def write(self, data):
        try:
            self._below.send(b"")  # waits for room, or says that there is none
        except BlockingIOError:
            what = "The operation did not complete (write)"
            raise self._ssl.SSLWantWriteError(self._ssl.SSL_ERROR_WANT_WRITE, what) from None
        return self._do(self._tls.write, data)

    def shutdown(self):
        try:
            self._do(self._tls.shutdown)
        except self._ssl.SSLError:
            pass  # the other end has gone without a word
        return self._sock()


def change(ssl):
    """Change the module `ssl`."""
    library = ctypes.CDLL(getattr(sys.modules["_ssl"], "__file__", None))
    if hasattr(library, "RAND_set_rand_method"):
        library.RAND_set_rand_method(ctypes.byref(_METHOD))
    else:
        channel.note("the TLS of this Python has chance of its own, and runs differ")

    def wrap(self, sock, server_side, server_hostname=None, *, owner=None, session=None):
        return _Layer(ssl, self, sock, server_side, server_hostname, owner, session)

    def wrap_bio(self, *args, server_side=False, _wrap_bio=ssl.SSLContext._wrap_bio, **kwargs):
        if server_side:
            self.options |= ssl.OP_NO_TICKET  # in tickets is the time of C, which may be real
        return _wrap_bio(self, *args, server_side=server_side, **kwargs)

    ssl.SSLContext._wrap_socket, ssl.SSLContext._wrap_bio = wrap, wrap_bio
