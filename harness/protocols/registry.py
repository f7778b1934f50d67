"""The protocols that the interceptor decodes."""

from __future__ import annotations

from weaklink.harness.protocols.decoder import Decoder
from weaklink.harness.protocols.http1 import Http1Decoder

DECODERS: tuple[type[Decoder], ...] = (Http1Decoder,)
