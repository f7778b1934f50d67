"""Requests to etcd's JSON gateway, in which keys and values are encoded with Base64."""

from __future__ import annotations

import asyncio
from base64 import b64decode, b64encode
from collections.abc import Mapping
from typing import Any

from msgspec import json

from weaklink.harness.clients.http_transport import NodeHttpConnection
from weaklink.harness.interfaces.node_address import NodeAddress

Message = dict[str, Any]  # A request or a response, or a part of one.
MAX_LINE_BYTES = 1 << 26


class EtcdServerError(Exception):
    """The server responded with an error."""


async def post_json(http: NodeHttpConnection, path: str, request: Mapping[str, Any]) -> Message:
    """Send a request to the endpoint `/v3/<path>`, and return the decoded response.

    Raises:
        EtcdServerError: If the response is an error.
    """
    response = await http.request("POST", f"/v3/{path}", content=json.encode(request))
    body: Message = json.decode(response.content)
    if response.status_code != 200 or "error" in body:
        raise EtcdServerError(str(body.get("message") or body.get("error") or response.status_code))
    result: Message = body.get("result", body)  # Streams such as keepalive wrap responses.
    return result


async def open_stream(
    node: NodeAddress, path: str, body: bytes
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Send a request on a new connection, which the caller must read and close.

    It uses HTTP/1.0, so that the gateway streams plain lines without chunked encoding.
    """
    reader, writer = await asyncio.open_connection(
        node.address, node.ports["client"], limit=MAX_LINE_BYTES
    )
    writer.write(f"POST /v3/{path} HTTP/1.0\r\nContent-Length: {len(body)}\r\n\r\n".encode() + body)
    return reader, writer


def encode_base64(data: str | bytes) -> str:
    """Encode a key or a value for a request."""
    return b64encode(data.encode() if isinstance(data, str) else data).decode()


def decode_base64(encoded: str) -> str:
    """Decode a key or a value from a response. Bytes that are not UTF-8 become escapes."""
    return b64decode(encoded).decode(errors="backslashreplace")


def encode_prefix(prefix: str) -> Message:
    """Return the fields of a request that select all keys with a prefix, which may be empty."""
    if not prefix:
        return {"key": encode_base64("\0"), "range_end": encode_base64("\0")}
    end = prefix[:-1] + chr(ord(prefix[-1]) + 1)
    return {"key": encode_base64(prefix), "range_end": encode_base64(end)}


def header_revision(response: Mapping[str, Any]) -> int:
    """Return the revision of the store when it answered."""
    return int(response["header"]["revision"])
