"""The protocols that the interceptor decodes."""

from __future__ import annotations

from weaklink.harness.protocols.decoder import Decoder

DECODERS: tuple[type[Decoder], ...] = ()
