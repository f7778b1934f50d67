"""HTTP/2 between two h2 peers, which raise an exception if the protocol is violated."""

from random import Random
from typing import Any

import pytest
from h2 import events
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.settings import SettingCodes

from apps.tests.support.conversations import Transcript

GRPC = "content-type", "application/grpc"
OK = ":status", "200"


class Peers:
    """A client and a server. The decoder between them fails /fail/ERROR with that error."""

    def __init__(self, rng: Random) -> None:
        self.rng = rng
        self.transcript = Transcript(lambda request: request.path.partition("/fail/")[2])
        self.client = H2Connection(H2Configuration(client_side=True, header_encoding="ascii"))
        self.server = H2Connection(H2Configuration(client_side=False, header_encoding="ascii"))
        self.client.initiate_connection()
        self.server.initiate_connection()
        self.in_flight = {self.client: b"", self.server: b""}
        self.received: list[Any] = []

    def open(self, path: str, *extra: tuple[str, str]) -> tuple[int, list[tuple[str, str]]]:
        stream_id = self.client.get_next_available_stream_id()
        headers = [(":method", "POST"), (":scheme", "http"), (":authority", "x"), (":path", path)]
        headers += extra
        self.client.send_headers(stream_id, headers, priority_weight=9 if stream_id % 3 else None)
        return stream_id, headers

    def transfer_some(self) -> bool:
        is_active = False
        transcript = self.transcript
        for peer, inbox in (self.client, transcript.to_client), (self.server, transcript.to_server):
            self.received += peer.receive_data(bytes(inbox))
            inbox.clear()
            if data := self.in_flight[peer] + peer.data_to_send():
                size = self.rng.choice([1, 10, 100, 10_000])
                is_active = True
                self.in_flight[peer] = data[size:]
                transcript.feed([(peer is self.client, data[:size])])
        return is_active

    def transfer_all(self) -> list[tuple[object, ...]]:
        """Return what the decoder has reported since the last call."""
        while self.transfer_some():
            pass
        assert not self.transcript.connection.stop_reason
        reported = self.transcript.events
        self.transcript.events = []
        return reported

    def find_headers(self, event_type: Any) -> dict[int, list[tuple[str, str]]]:
        return {
            event.stream_id: event.headers
            for event in self.received
            if isinstance(event, event_type)
        }


@pytest.mark.parametrize("table_size", [0, 200, 4096, 65536])
@pytest.mark.parametrize("seed", range(4))
def test_injected_errors_keep_tables_and_windows_consistent(seed: int, table_size: int) -> None:
    peers = Peers(rng := Random(seed))
    requests = {}
    responses = dict[int, list[tuple[str, str]]]()
    errors = {}
    for index in range(30):
        if index == 10:
            peers.transfer_all()
            for peer in (peers.client, peers.server):
                peer.update_settings({SettingCodes.HEADER_TABLE_SIZE: table_size})
        error = rng.choice(["", "", "", "503", "429", "unavailable"])
        extra = [(f"x-{rng.randrange(3)}", "v" * rng.randrange(4)) for _ in range(3)]
        stream_id, headers = peers.open(f"/fail/{error}", *extra)
        peers.client.send_data(stream_id, bytes(500), pad_length=rng.choice([None, 7]))
        peers.client.send_headers(stream_id, extra, end_stream=True)
        if error:
            errors[stream_id] = ("grpc-status", "14") if error.isalpha() else (":status", error)
        else:
            requests[stream_id] = headers
        for _ in range(rng.randrange(8)):
            peers.transfer_some()
        for arrived in peers.find_headers(events.RequestReceived).keys() - responses.keys():
            responses[arrived] = [OK, *extra]
            peers.server.send_headers(arrived, responses[arrived])
            peers.server.send_data(arrived, bytes(500), end_stream=True)
    peers.transfer_all()

    assert peers.find_headers(events.RequestReceived) == requests
    received = peers.find_headers(events.ResponseReceived)
    for stream_id, field in errors.items():
        assert field in received.pop(stream_id)
    assert received == responses
    assert peers.client.outbound_flow_control_window == peers.server.inbound_flow_control_window
    assert peers.server.outbound_flow_control_window == peers.client.inbound_flow_control_window


def test_injected_response_waits_for_an_upload_but_not_for_a_stream() -> None:
    peers = Peers(Random(0))
    upload, _ = peers.open("/fail/503", ("content-length", "1"))
    stream, _ = peers.open("/fail/503")
    peers.transfer_all()
    assert list(peers.find_headers(events.ResponseReceived)) == [stream]
    peers.client.send_data(upload, b"x", end_stream=True)
    peers.transfer_all()
    assert list(peers.find_headers(events.ResponseReceived)) == [stream, upload]
    assert [
        event.stream_id for event in peers.received if isinstance(event, events.StreamReset)
    ] == [stream]


def test_headers_larger_than_a_frame_arrive_after_an_injected_error() -> None:
    peers = Peers(Random(0))
    peers.open("/fail/503")
    stream_id, headers = peers.open("/a", *[(f"x-{n}", "~" * 900) for n in range(20)])
    peers.transfer_all()
    assert peers.find_headers(events.RequestReceived) == {stream_id: headers}


def test_grpc_reply_starts_with_its_first_message_or_its_status() -> None:
    peers = Peers(Random(0))
    watch = "/shop.v1beta1.Shop/Watch"
    pay = "/shop.Shop/PayV2"
    for path in (watch, pay, "/grpc.health.v1.Health/Check"):
        peers.open(path, GRPC)
    assert [event[2] for event in peers.transfer_all()] == ["write", "write", "setup"]
    for stream_id in (1, 3):
        peers.server.send_headers(stream_id, [OK, GRPC])
    assert peers.transfer_all() == []
    peers.server.send_headers(3, [("grpc-status", "5")], end_stream=True)
    assert peers.transfer_all() == [("reply", pay, "grpc-status 5", False), ("end", pay)]
    for _ in range(2):
        peers.server.send_data(1, bytes(5))
    assert peers.transfer_all() == [("reply", watch, "", False)]
    peers.client.reset_stream(1)
    assert peers.transfer_all() == [("end", watch)]


def test_hints_and_pushed_responses_are_not_replies() -> None:
    peers = Peers(Random(0))
    label = "POST /orders/*"
    _, headers = peers.open("/orders/17?token=a")
    assert peers.transfer_all() == [("request", label, "write")]
    peers.server.send_headers(1, [(":status", "103")])
    peers.server.push_stream(1, 2, [*headers, ("x", "y")])
    peers.server.send_headers(2, [OK], end_stream=True)
    peers.server.send_headers(1, [(":status", "201"), ("x", "y")], end_stream=True)
    assert peers.transfer_all() == [("reply", label, "201", False), ("end", label)]
