"""The protocols that the interceptor decodes."""

from __future__ import annotations

from weaklink.harness.protocols.amqp import AmqpDecoder
from weaklink.harness.protocols.decoder import Decoder
from weaklink.harness.protocols.http1 import Http1Decoder
from weaklink.harness.protocols.http2 import Http2Decoder
from weaklink.harness.protocols.mongodb import MongoDecoder
from weaklink.harness.protocols.mysql import MysqlDecoder
from weaklink.harness.protocols.nats import NatsDecoder
from weaklink.harness.protocols.postgres import PostgresDecoder
from weaklink.harness.protocols.redis import RedisDecoder
from weaklink.harness.protocols.smtp import SmtpDecoder

DECODERS: tuple[type[Decoder], ...] = (
    Http1Decoder,
    Http2Decoder,
    PostgresDecoder,
    MysqlDecoder,
    RedisDecoder,
    AmqpDecoder,
    NatsDecoder,
    SmtpDecoder,
    MongoDecoder,
)
