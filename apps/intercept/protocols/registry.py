"""The protocols that the interceptor decodes."""

from __future__ import annotations

from weaklink.apps.intercept.protocols.amqp import AmqpDecoder
from weaklink.apps.intercept.protocols.decoder import Decoder
from weaklink.apps.intercept.protocols.http1 import Http1Decoder
from weaklink.apps.intercept.protocols.http2 import Http2Decoder
from weaklink.apps.intercept.protocols.mongodb import MongoDecoder
from weaklink.apps.intercept.protocols.mysql import MysqlDecoder
from weaklink.apps.intercept.protocols.nats import NatsDecoder
from weaklink.apps.intercept.protocols.postgres import PostgresDecoder
from weaklink.apps.intercept.protocols.redis import RedisDecoder
from weaklink.apps.intercept.protocols.smtp import SmtpDecoder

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
