"""Established TCP connections: delivery, retransmission, resets, keepalive and timeouts.

The model follows Linux in what a program can observe:

- Data and FIN are retransmitted with exponential backoff until they are acknowledged, or until the
  sender gives up. The peer is not told about that.
- A reset is sent once. An end that no longer exists answers each segment with another reset.
- After a retransmission timeout, nothing new is sent until an acknowledgment arrives. A one-way
  partition therefore stalls both directions.

Acknowledgments and keepalive probes take no time, and only a partition loses them.
apps/tests/integration/process_sim/test_tcp_conformance.py compares the model with the kernel.
"""

from __future__ import annotations

import errno
import socket
from collections import deque
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple, Protocol

from weaklink.apps.simulation.host import BoundPort, GuestMessage, SimulatorCore, VirtualHost
from weaklink.apps.simulation.scheduler import SeededScheduler
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.nemesis.runtime.tcp_settings import (
    FIRST_TIMEOUT,
    MIN_RETRANSMIT_DELAY,
    get_orphan_timeout,
)

MAX_RETRANSMIT_DELAY = 120 * SECOND
UNACKED_TIMEOUT = 924_600 * MS  # From Linux's default of tcp_retries2.
SEGMENT_SPLIT_ODDS = 4  # One in this many back-to-back writes arrives separately.

# Socket options as (level, name). The value of ZERO_LINGER is whether closing sends a reset.
KEEPALIVE = socket.SOL_SOCKET, socket.SO_KEEPALIVE
ZERO_LINGER = socket.SOL_SOCKET, socket.SO_LINGER
KEEPIDLE, KEEPINTVL, KEEPCNT, USER_TIMEOUT = ((socket.IPPROTO_TCP, name) for name in (4, 5, 6, 18))
DEFAULT_OPTIONS: dict[tuple[int, int], int] = {
    KEEPALIVE: 0,
    ZERO_LINGER: 0,
    KEEPIDLE: 7200,
    KEEPINTVL: 75,
    KEEPCNT: 9,
    USER_TIMEOUT: 0,
}


class TcpSegment(NamedTuple):
    """An event on its way to an endpoint. If it `is_lost`, it has no effect there."""

    arrival: Nanos
    event: GuestMessage
    is_lost: bool


class Retransmission:
    """The state of a sender that misses an acknowledgment.

    Attributes:
        started: When the first unacknowledged segment arrived, or should have.
        has_gap: Whether a segment was lost, and not only its acknowledgment.
        undelivered: The data and FIN that the peer has not received, in order.
    """

    def __init__(self, started: Nanos) -> None:
        self.started = started
        self.has_gap = False
        self.undelivered: list[GuestMessage] = []


class TcpEndpoint:
    """One end of a connection, with the processes that hold it and the data in flight to it."""

    peer: TcpEndpoint

    def __init__(self, endpoint_id: int, host: VirtualHost, address: tuple[str, Any]) -> None:
        self.endpoint_id = endpoint_id
        self.host = host
        self.address = address
        self.holders: set[int] = set()
        self.options = dict(DEFAULT_OPTIONS)
        self.is_established = False  # From the handshake until a reset or a timeout.
        self.in_flight: deque[TcpSegment] = deque()
        self.received: list[GuestMessage] = []  # Not yet passed to a process.
        self.last_arrival: Nanos = 0  # Of the latest segment. Later ones never arrive earlier.
        self.last_sent: Nanos = 0  # When that segment was sent.
        self.retransmission: Retransmission | None = None  # Of what this end has sent.
        self.last_acked: Nanos = 0  # When it last received an acknowledgment, with data or alone.
        self.unanswered_probes = 0
        self.keepalive_generation = 0  # Incrementing it cancels the keepalive timer.
        self.awaits_accept = self.is_write_closed = False
        # Bytes that are delivered but not read, and bytes that are read but not acknowledged.
        self.unread_bytes = self.unacked_bytes = 0
        self.listener: BoundPort | None = None  # The port that accepted the connection.
        self.is_client = False
        self.is_silenced = False  # Whether all packets to it are lost.
        self.on_event: Callable[[GuestMessage], None] | None = None  # If the simulator holds it.

    @property
    def is_orphan(self) -> bool:
        """Whether all processes have closed this end."""
        return not (self.holders or self.awaits_accept)


class TcpLinks(Protocol):
    """The links that carry segments."""

    def choose_transit(self, receiver: TcpEndpoint) -> tuple[Nanos, bool]:
        """Choose the delay of a segment to `receiver`, and whether random loss affects it."""
        ...

    def is_unreachable(self, source: VirtualHost, target: VirtualHost) -> bool:
        """Return whether a partition drops a packet now, and count the packet if so."""
        ...


class TcpTransport:
    """Carries events between the ends of connections, and runs their timers."""

    def __init__(
        self, simulator: SimulatorCore, scheduler: SeededScheduler, links: TcpLinks
    ) -> None:
        self._simulator = simulator
        self._scheduler = scheduler
        self._links = links
        self.segment_count = 0

    def establish(self, client: TcpEndpoint) -> None:
        """Complete the handshake of `client`'s connection."""
        for endpoint in (client, client.peer):
            endpoint.is_established = True
            endpoint.last_acked = self._simulator.now
        self._restart_keepalive(client)
        self.send_to(client, ("open", client.endpoint_id))

    def set_option(self, endpoint: TcpEndpoint, option: tuple[int, int], value: int) -> None:
        """Set a socket option. Options that the model does not know have no effect."""
        is_valid = value > 0 or (value == 0 and not DEFAULT_OPTIONS.get(option))
        if is_valid and endpoint.options.get(option, value) != value:
            endpoint.options[option] = value
            if option in (KEEPALIVE, KEEPIDLE):
                self._restart_keepalive(endpoint)

    def send_to(self, receiver: TcpEndpoint, event: GuestMessage) -> None:
        """Send data or a control event. Events that are sent together usually arrive together."""
        self._transmit(receiver, event, is_lost=not receiver.peer.is_established)

    def abort(self, endpoint: TcpEndpoint) -> None:
        """Send a reset to the peer, and forget the connection along with its undelivered data."""
        # A reset that follows lost data is out of sequence. The peer questions it with an
        # acknowledgment, and accepts only the reset that answers that (RFC 5961).
        has_gap = endpoint.retransmission is not None and endpoint.retransmission.has_gap
        if not (has_gap and self._is_cut_off(endpoint)):
            self.send_to(endpoint.peer, make_reset(endpoint.peer))
        endpoint.is_established = False

    def silence(self, client: TcpEndpoint) -> None:
        """Lose all further packets of a connection, which has carried data until now."""
        if not client.is_silenced:
            for endpoint in (client, client.peer):
                endpoint.is_silenced = True
                endpoint.last_acked = self._simulator.now

    def inject_reset(self, endpoint: TcpEndpoint) -> None:
        """Reset one end after the segments in flight to it, as a firewall next to it would."""
        when = max(self._simulator.now, endpoint.last_arrival) + 1
        self._simulator.call_at(when, self._on_injected_reset, endpoint)

    def _on_injected_reset(self, endpoint: TcpEndpoint) -> None:
        if endpoint.is_established:
            endpoint.is_established = False
            endpoint.received.append(make_reset(endpoint))
            self.wake_holders(endpoint)

    def time_out(self, endpoint: TcpEndpoint) -> None:
        """Fail one end with ETIMEDOUT, without telling the peer."""
        endpoint.is_established = False
        endpoint.received.append(("fail", endpoint.endpoint_id, errno.ETIMEDOUT))
        self.wake_holders(endpoint)

    def wake_holders(self, endpoint: TcpEndpoint) -> None:
        """Pass the received events to the processes that hold an accepted endpoint."""
        if endpoint.awaits_accept or not endpoint.received:
            return
        events = endpoint.received
        endpoint.received = []
        if endpoint.on_event:
            for event in events:
                endpoint.on_event(event)
        for sim_pid in sorted(endpoint.holders):
            if process := self._simulator.processes.get(sim_pid):
                self._simulator.deliver(process, events)

    # Segments

    def _is_cut_off(self, receiver: TcpEndpoint) -> bool:
        return receiver.is_silenced or self._links.is_unreachable(receiver.peer.host, receiver.host)

    def _transmit(self, receiver: TcpEndpoint, event: GuestMessage, is_lost: bool = False) -> None:
        now = self._simulator.now
        is_same_batch = bool(receiver.in_flight) and receiver.last_sent == now
        if (
            not is_same_batch
            or self._scheduler.choose_jitter("apart", SEGMENT_SPLIT_ODDS) == SEGMENT_SPLIT_ODDS - 1
        ):
            delay, is_dropped = self._links.choose_transit(receiver)
            receiver.last_arrival = max(receiver.last_arrival, now + delay)
            receiver.last_sent = now
            is_lost |= is_dropped
        receiver.in_flight.append(TcpSegment(receiver.last_arrival, event, is_lost))
        self.segment_count += 1
        if len(receiver.in_flight) == 1:
            self._simulator.call_at(receiver.last_arrival, self._on_arrival, receiver)

    def _on_arrival(self, receiver: TcpEndpoint) -> None:
        """Process the segments that are due at `receiver`."""
        due: list[TcpSegment] = []
        while receiver.in_flight and receiver.in_flight[0].arrival <= self._simulator.now:
            due.append(receiver.in_flight.popleft())
        if receiver.in_flight:
            self._simulator.call_at(receiver.in_flight[0].arrival, self._on_arrival, receiver)

        accepted: list[GuestMessage] = []
        resets: list[GuestMessage] = []
        for _, event, is_lost in due:
            if event[0] in ("data", "over"):
                if not self._hold_back(receiver.peer, event, is_lost or self._is_cut_off(receiver)):
                    accepted.append(event)
            elif event != make_reset(receiver):  # The handshake's result, or a window update.
                receiver.received.append(event)
            elif not (is_lost or self._is_cut_off(receiver)):
                resets.append(event)

        if accepted:
            self._receive(receiver, accepted)
        if resets and receiver.is_established:
            receiver.received += resets
            # After a reset that a request-level fault has injected, the server's end still
            # exists, and must learn when the client closes its end.
            receiver.is_established = receiver.peer.is_established
        self.wake_holders(receiver)

    def _hold_back(self, sender: TcpEndpoint, event: GuestMessage, is_lost: bool) -> bool:
        """Return whether data or a FIN cannot be delivered now, and if so, queue it."""
        state = sender.retransmission
        is_stalled = state is not None and self._simulator.now >= state.started + FIRST_TIMEOUT
        if not (is_lost or is_stalled or (state and state.undelivered)):
            return False
        state = self._await_acknowledgment(sender)
        if is_lost and not is_stalled:
            state.has_gap = True
        state.undelivered.append(event)
        return True

    def _receive(self, receiver: TcpEndpoint, events: Sequence[GuestMessage]) -> None:
        """Accept data or a FIN, or a duplicate if `events` is empty, and answer the sender."""
        sender = receiver.peer
        size = sum(len(event[2]) for event in events if event[0] == "data")
        if size and receiver.is_orphan:
            receiver.is_established = False
        if not receiver.is_established:
            self._await_acknowledgment(sender)
            # A FIN that has crossed the first reset needs no second one.
            if size or (sender.is_established and not sender.in_flight):
                self._transmit(sender, make_reset(sender))
            return

        receiver.unread_bytes += size
        receiver.received += events
        if events:
            self._acknowledge(receiver)
        if self._is_cut_off(sender):
            self._await_acknowledgment(sender)
        else:
            self._acknowledge(sender)

    def _acknowledge(self, sender: TcpEndpoint) -> None:
        """Tell `sender` that the peer has everything that was delivered so far."""
        sender.last_acked = self._simulator.now
        sender.unanswered_probes = 0
        state = sender.retransmission
        if state is None or state.has_gap:
            return
        sender.retransmission = None
        if state.undelivered:
            resumed = self._await_acknowledgment(sender)
            resumed.has_gap = True
            resumed.undelivered = state.undelivered
            self._retransmit(sender, resumed)

    # Retransmission

    def _await_acknowledgment(self, sender: TcpEndpoint) -> Retransmission:
        """Start the retransmission timer, unless it is running."""
        if sender.retransmission is None:
            sender.retransmission = Retransmission(self._simulator.now)
            self._schedule_retransmission(sender, sender.retransmission)
        return sender.retransmission

    def _schedule_retransmission(self, sender: TcpEndpoint, state: Retransmission) -> None:
        now = self._simulator.now
        when = now + min(max(MIN_RETRANSMIT_DELAY, now - state.started), MAX_RETRANSMIT_DELAY)
        if sender.options[USER_TIMEOUT]:
            when = min(when, state.started + _get_unacked_timeout(sender))
        self._simulator.call_at(when, self._on_retransmission_timer, sender, state)

    def _on_retransmission_timer(self, sender: TcpEndpoint, state: Retransmission) -> None:
        if sender.retransmission is not state or not sender.is_established:
            return
        if self._simulator.now >= state.started + _get_unacked_timeout(sender):
            self.time_out(sender)
        else:
            self._schedule_retransmission(sender, state)
            self._retransmit(sender, state)

    def _retransmit(self, sender: TcpEndpoint, state: Retransmission) -> None:
        delay, is_lost = self._links.choose_transit(sender.peer)
        if not (is_lost or self._is_cut_off(sender.peer)):
            when = self._simulator.now + delay
            self._simulator.call_at(when, self._on_retransmission, sender, state)

    def _on_retransmission(self, sender: TcpEndpoint, state: Retransmission) -> None:
        """Deliver the lost data with all that follows it, or else a duplicate."""
        receiver = sender.peer
        if sender.retransmission is not state or not sender.is_established:
            return
        events: list[GuestMessage] = []
        if state.has_gap:
            events = state.undelivered
            state.undelivered = []
            state.has_gap = False
        self._receive(receiver, events)
        self.wake_holders(receiver)

    # Keepalive

    def _restart_keepalive(self, endpoint: TcpEndpoint) -> None:
        endpoint.keepalive_generation += 1
        if endpoint.is_established and endpoint.options[KEEPALIVE]:
            self._schedule_keepalive(endpoint, endpoint.options[KEEPIDLE] * SECOND)

    def _schedule_keepalive(self, endpoint: TcpEndpoint, delay: Nanos) -> None:
        when = self._simulator.now + delay
        generation = endpoint.keepalive_generation
        self._simulator.call_at(when, self._on_keepalive_timer, endpoint, generation)

    def _on_keepalive_timer(self, endpoint: TcpEndpoint, generation: int) -> None:
        """Probe an idle connection, or abort it, as Linux's `tcp_keepalive_timer` does."""
        is_current = generation == endpoint.keepalive_generation
        if not (is_current and endpoint.is_established and endpoint.holders):
            return
        options = endpoint.options
        idle = self._simulator.now - endpoint.last_acked
        max_idle = options[KEEPIDLE] * SECOND
        if options[USER_TIMEOUT]:
            has_expired = endpoint.unanswered_probes > 0 and idle >= options[USER_TIMEOUT] * MS
        else:
            has_expired = endpoint.unanswered_probes >= options[KEEPCNT]
        if endpoint.retransmission is not None:
            self._schedule_keepalive(endpoint, max_idle)
        elif idle < max_idle:
            self._schedule_keepalive(endpoint, max_idle - idle)
        elif has_expired:
            self.abort(endpoint)
            self.time_out(endpoint)
        else:
            self._schedule_keepalive(endpoint, options[KEEPINTVL] * SECOND)
            self._send_probe(endpoint)

    def _send_probe(self, endpoint: TcpEndpoint) -> None:
        endpoint.unanswered_probes += 1
        if self._is_cut_off(endpoint.peer):
            return
        if not endpoint.peer.is_established:
            self._transmit(endpoint, make_reset(endpoint))
        elif not self._is_cut_off(endpoint):
            self._acknowledge(endpoint)


def make_reset(receiver: TcpEndpoint) -> GuestMessage:
    """Return the event that tells `receiver` that its connection was reset."""
    return "fail", receiver.endpoint_id, errno.ECONNRESET


def _get_unacked_timeout(sender: TcpEndpoint) -> Nanos:
    if sender.options[USER_TIMEOUT]:
        return FIRST_TIMEOUT + sender.options[USER_TIMEOUT] * MS
    return get_orphan_timeout(sender.host.name) if sender.is_orphan else UNACKED_TIMEOUT
