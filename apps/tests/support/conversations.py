"""Decode recorded or live conversations between a client and a server."""

from __future__ import annotations

import contextlib
import json
import select
import socket
import socketserver
import threading
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

from weaklink.apps.intercept.protocols.connection import DecodedConnection
from weaklink.apps.intercept.protocols.decoder import Request, SharedTable

RECORDINGS = Path(__file__).parents[1] / "data" / "conversations"  # PROTOCOL/CLIENT.jsonl
Chunk = tuple[bool, bytes]  # Whether the client sent it, and the data.
ErrorChooser = Callable[[Request], str]


class Transcript:
    """Decodes one connection, and keeps all input and output.

    Attributes:
        events: ("request", label, kind), ("reply", label, status, is_empty) and ("end", label).
    """

    is_from_clients = allows_queries = False
    persistent_error = ""

    def __init__(
        self, choose_error: ErrorChooser = lambda request: "", shared: SharedTable | None = None
    ) -> None:
        self.chunks: list[Chunk] = []
        self.events: list[tuple[object, ...]] = []
        self.to_server = bytearray()
        self.to_client = bytearray()
        self.is_closed = False
        self._choose_error = choose_error
        self.connection = DecodedConnection(self, shared)

    @property
    def labels(self) -> list[str]:
        return [str(event[1]) for event in self.events if event[0] == "request"]

    def feed(self, chunks: Iterable[Chunk]) -> Transcript:
        for is_from_client, data in chunks:
            self.chunks.append((is_from_client, data))
            self.connection.feed(data, is_from_client=is_from_client)
        return self

    def on_request(self, request: Request) -> str:
        self.events.append(("request", request.label, request.kind))
        return self._choose_error(request)

    def on_reply(self, request: Request, *, status: str = "", is_empty: bool = False) -> None:
        self.events.append(("reply", request.label, status, is_empty))

    def on_reply_end(self, request: Request) -> None:
        self.events.append(("end", request.label))

    def on_undecoded(self, data: bytes, *, is_from_client: bool) -> None:
        pass

    def send_to_server(self, data: bytes) -> None:
        self.to_server += b"" if self.is_closed else data

    def send_to_client(self, data: bytes) -> None:
        self.to_client += b"" if self.is_closed else data

    def close(self) -> None:
        self.is_closed = True


def save_recording(path: Path, chunks: Iterable[Chunk]) -> None:
    rows = (["client" if side else "server", data.decode("latin-1")] for side, data in chunks)
    path.write_text("".join(f"{json.dumps(row)}\n" for row in rows if row[1]))


def load_recording(path: Path) -> list[Chunk]:
    rows = map(json.loads, path.read_text().splitlines())
    return [(side == "client", text.encode("latin-1")) for side, text in rows]


@contextlib.contextmanager
def decoding_proxy(
    server_port: int, choose_error: ErrorChooser = lambda request: ""
) -> Iterator[tuple[int, list[Transcript]]]:
    """Relay to a port on loopback. Yield the proxy's port, and a transcript per connection."""
    transcripts: list[Transcript] = []
    stopped = threading.Event()
    shared = SharedTable()

    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            transcripts.append(transcript := Transcript(choose_error, shared))
            address = "127.0.0.1", server_port
            with contextlib.suppress(OSError), socket.create_connection(address) as server:
                _relay(self.request, server, transcript, stopped)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as proxy:
        thread = threading.Thread(target=proxy.serve_forever, args=(0.02,))
        thread.start()
        try:
            yield proxy.server_address[1], transcripts
        finally:
            stopped.set()
            proxy.shutdown()
            thread.join()


def _relay(
    client: socket.socket, server: socket.socket, transcript: Transcript, stopped: threading.Event
) -> None:
    for sock in (client, server):
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    while not stopped.is_set():
        for sock in select.select([client, server], [], [], 0.02)[0]:
            data = sock.recv(1 << 16)
            transcript.feed([(sock is client, data)])
            for peer, output in ((server, transcript.to_server), (client, transcript.to_client)):
                if output:
                    peer.sendall(output)
                    output.clear()
            if not data or transcript.is_closed:
                return
