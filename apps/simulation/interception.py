"""Run an `Interceptor` on a simulated TCP connection."""

from __future__ import annotations

from collections.abc import Callable

from weaklink.apps.intercept.interceptor import Forwarding, Interceptor
from weaklink.apps.intercept.repetition import RequestCopy
from weaklink.apps.intercept.step_tracker import StepTracker
from weaklink.apps.simulation.host import SimulatorCore
from weaklink.apps.simulation.tcp import TcpEndpoint, TcpTransport, make_reset
from weaklink.harness.base.durations import Nanos

MIN_CREDIT_BYTES = 1 << 15


class InterceptedEndpoints:
    """Feeds the data of `client` and its peer to an interceptor, and is its `InterceptorPort`."""

    def __init__(
        self,
        client: TcpEndpoint,
        tracker: StepTracker,
        simulator: SimulatorCore,
        tcp: TcpTransport,
        random: Callable[[], float],
        send_copy: Callable[[TcpEndpoint, RequestCopy], Callable[[], None]],
    ) -> None:
        self._client = client
        self._simulator = simulator
        self._tcp = tcp
        self.random = random
        self._send_copy = send_copy
        self.interceptor = Interceptor((client.host.name, client.peer.host.name), tracker, self)
        self._absorbed = {client: 0, client.peer: 0}  # Bytes that were sent, but not forwarded.

    def send(self, sender: TcpEndpoint, data: bytes) -> None:
        """Intercept data, or b"" for the end of the stream."""
        if sender.is_silenced:  # TCP retransmits it until the sender gives up.
            receiver_id = sender.peer.endpoint_id
            event = ("data", receiver_id, data) if data else ("over", receiver_id, False)
            self._tcp.send_to(sender.peer, event)
            return

        self._absorbed[sender] += len(data)
        self.interceptor.feed(data, is_from_client=sender.is_client)
        # The sender must not wait for the receiver to read bytes that may never be forwarded.
        held = self.interceptor.count_held_bytes(is_from_client=sender.is_client)
        if (credit := self._absorbed[sender] - held) >= MIN_CREDIT_BYTES:
            self._absorbed[sender] -= credit
            self._tcp.send_to(sender, ("taken", sender.endpoint_id, credit))

    def forward(self, output: Forwarding) -> None:
        client = self._client
        send_to = self._tcp.send_to
        for receiver, data, is_eof in (
            (client.peer, output.to_server, output.eof_to_server),
            (client, output.to_client, output.eof_to_client),
        ):
            if data:
                self._absorbed[receiver.peer] -= len(data)
                send_to(receiver, ("data", receiver.endpoint_id, data))
            if is_eof:
                send_to(receiver, ("over", receiver.endpoint_id, not receiver.peer.holders))
        if output.silence:
            self._tcp.silence(client)
        if output.reset_server:
            self._tcp.inject_reset(client.peer)
            if output.reset_client:
                self._tcp.inject_reset(client)
        elif output.reset_client:
            send_to(client, make_reset(client))

    def send_copy(self, copy: RequestCopy) -> Callable[[], None]:
        return self._send_copy(self._client, copy)

    def call_later(self, delay: Nanos, callback: Callable[[], None]) -> None:
        self._simulator.call_at(self._simulator.now + delay, callback)
