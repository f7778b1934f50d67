"""The TLS settings of Weaklink's own clients."""

from __future__ import annotations

import functools
import ssl
from collections.abc import Iterable

# Weaklink's clients offer this ALPN protocol, which servers ignore. It tells the interceptor that
# the client accepts any certificate, unlike a library that the user's code may call on that link.
OWN_CLIENT_PROTOCOL = "weaklink-client"


class _OwnClientContext(ssl.SSLContext):
    def set_alpn_protocols(self, alpn_protocols: Iterable[str]) -> None:
        """Keep the protocols, which httpx would replace for each connection."""


@functools.cache
def get_client_context() -> ssl.SSLContext:
    """Return the context of Weaklink's clients, which do not verify the certificates of nodes."""
    context = _OwnClientContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    ssl.SSLContext.set_alpn_protocols(context, ["http/1.1", OWN_CLIENT_PROTOCOL])
    return context
