"""Count the steps of a run, and stop a connection at the step that a fault names, without I/O.

A request is the data that a client sends between two replies. That needs no knowledge of the
protocol, and fits every client that waits for one reply before it sends the next request.

A crash does not have to happen at an exact instruction. The interceptor discards everything that
the connection carries from the step on, so the sender stays blocked there until the nemesis kills
the node.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from enum import Enum, auto

from msgspec.structs import replace

from weaklink.harness.contracts.nemesis import CLIENTS, DirectedLink
from weaklink.harness.contracts.steps import (
    DISK,
    Step,
    StepEffect,
    StepEvent,
    StepFault,
    StepKind,
    StepProtocol,
    StepReached,
    StepTracking,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.injection.http_interceptor import Forwarding, format_injected_response
from weaklink.harness.injection.step_labels import (
    RequestLabel,
    RequestLabeler,
    mask_identifiers,
    select_labeler,
)
from weaklink.harness.injection.traffic_log import TrafficLog

MAX_REPETITION = 3  # Later repetitions of a step within one operation are not reported.
_AFTER_REPLY_EFFECTS = (StepEffect.CRASH_AFTER_REPLY, StepEffect.POWER_LOSS)


class StepTracker:
    """The steps of a run, and the faults that wait for them.

    Args:
        tracking: The services and the faults.
        on_report: Called when a fault's step is reached, and with the 1st, 2nd, 4th, 8th and so
            on occurrence of each step at each line of code. The second and third time that an
            operation performs a step are counted separately.

    Attributes:
        traffic: The data that no labeler has decoded.
    """

    def __init__(
        self, tracking: StepTracking, on_report: Callable[[StepEvent | StepReached], object]
    ) -> None:
        self._services, self._waiting = tracking.services, [*tracking.faults]
        self._on_report = on_report
        self._is_counting = False
        self.traffic = TrafficLog(tracking.services)
        self._occurrences = Counter[tuple[Step, bool]]()
        self._site_counts = Counter[tuple[Step, bool, str, int]]()
        self._repetitions = Counter[tuple[Step, bool, str]]()  # Since a client's last request.
        self._releases: dict[StepFault, Callable[[], object]] = {}

    def start(self) -> None:
        """Start to count steps. Earlier ones belong to the startup of the system."""
        self._is_counting = True
        self.traffic = TrafficLog(self._services)

    def create_interceptor(self, link: DirectedLink, wake: Callable[[], object]) -> StepInterceptor:
        """Return the state machine for a new connection on `link`."""
        return StepInterceptor(link, self, wake)

    def end_fault(self, fault: StepFault) -> None:
        """Release the connection that a fault has stopped, or stop waiting for its step."""
        self._waiting = [other for other in self._waiting if other != fault]
        if release := self._releases.pop(fault, None):
            release()

    def on_file_operation(self, node: NodeId, verb: str, path: str, site: str) -> bool:
        """Count a sync or rename that is about to happen, and return whether a fault stops it."""
        label = RequestLabel(f"{verb} {mask_identifiers(path)}", StepKind.WRITE)
        fault = self.count((node, DISK), label, site, lambda: None)
        if fault:
            self.report_reached(fault, (node, DISK), site)
        return bool(fault)

    def count(
        self,
        link: DirectedLink,
        label: RequestLabel,
        site: str,
        release: Callable[[], object],
        *,
        is_reply: bool = False,
        protocol: StepProtocol = StepProtocol.OTHER,
    ) -> StepFault | None:
        """Count a request or a reply, and return the fault that waits for it, if any.

        `release` is called when that fault ends.
        """
        if not self._is_counting:
            return None
        sender, receiver = (self._services.get(node, node) for node in link)
        step = Step(sender, receiver, label.text)
        self._occurrences[step, is_reply] += 1
        occurrence = self._occurrences[step, is_reply]
        self._record(StepEvent(step, label.kind, occurrence, is_reply, site, protocol))
        for fault in self._waiting:
            if (fault.step, fault.is_at_reply, fault.occurrence) == (step, is_reply, occurrence):
                self._releases[fault] = release
                return fault
        return None

    def _record(self, event: StepEvent) -> None:
        key, repetition = (event.step, event.is_reply, event.site), 1
        if event.step.sender != CLIENTS:
            self._repetitions[key] += 1
            repetition = self._repetitions[key]
        elif not event.is_reply:
            self._repetitions.clear()
        # Polls repeat without limit. Counting them as first calls keeps them in the history.
        repetition = repetition if repetition <= MAX_REPETITION else 1
        self._site_counts[*key, repetition] += 1
        if self._site_counts[*key, repetition].bit_count() == 1:
            self._on_report(replace(event, repetition=repetition))

    def report_reached(self, fault: StepFault, link: DirectedLink, site: str) -> None:
        """Tell the nemesis to start a fault, unless it has ended."""
        if fault in self._waiting:
            self._on_report(StepReached(fault, link[0] if fault.hits_sender else link[1], site))


class _Mode(Enum):
    FORWARD = auto()
    HOLD_REQUEST = auto()
    HOLD_REPLY = auto()
    DISCARD = auto()  # Until one end is killed, neither learns anything, not even of an EOF.
    CLOSED = auto()


class StepInterceptor:
    """The state machine of one TCP connection, with the methods of an `HttpInterceptor`.

    Args:
        link: The node that opened the connection, and the node that accepted it.
        tracker: The run's steps and faults.
        wake: Must call `on_delay_elapsed`, and execute its result.

    Attributes:
        site: The line of the user's code that sends the next data. The driver sets it.
    """

    def __init__(self, link: DirectedLink, tracker: StepTracker, wake: Callable[[], object]):
        self.site = ""
        self._link, self._tracker, self._wake = link, tracker, wake
        self._mode, self._held = _Mode.FORWARD, Forwarding()
        self._labeler: RequestLabeler | None = None
        self._request: tuple[RequestLabel, str] | None = None  # With its site, until the reply.
        # A crash that waits for the end of a reply, its site, and the reply so far.
        self._unfinished: tuple[StepFault, str, bytes] | None = None

    def on_client_data(self, data: bytes) -> Forwarding:
        """Process bytes from the client. Empty `data` means the end of the stream."""
        output = self._observe_request(data) if data and self._is_open() else None
        if output or not self._is_open():
            return output or Forwarding(discarded=True)
        output = self._held if self._mode is _Mode.HOLD_REQUEST else Forwarding()
        output.to_server += data
        output.eof_to_server = not data
        return Forwarding() if output is self._held else output

    def on_server_data(self, data: bytes) -> Forwarding:
        """Process bytes from the server. Empty `data` means the end of the stream."""
        output = self._observe_reply(data) if self._is_open() else None
        if output or not self._is_open():
            return output or Forwarding(discarded=True)
        output = self._held if self._mode is _Mode.HOLD_REPLY else Forwarding()
        output.to_client += data
        output.eof_to_client = not data
        return Forwarding() if output is self._held else output

    def on_delay_elapsed(self) -> Forwarding:
        """End the connection's fault: release what was held, or close the connection."""
        if not self._is_open():
            return self._close()
        held, self._held, self._mode = self._held, Forwarding(), _Mode.FORWARD
        return held

    def _is_open(self) -> bool:
        return self._mode not in (_Mode.DISCARD, _Mode.CLOSED)

    def _close(self) -> Forwarding:
        """Close the connection for both nodes, unless it is closed."""
        was_open, self._mode = self._mode is not _Mode.CLOSED, _Mode.CLOSED
        return Forwarding(eof_to_server=was_open, reset_client=was_open, discarded=True)

    def _count(self, label: RequestLabel, site: str, *, is_reply: bool) -> StepFault | None:
        assert self._labeler is not None
        return self._tracker.count(
            self._link, label, site, self._wake, is_reply=is_reply, protocol=self._labeler.protocol
        )

    def _observe_request(self, data: bytes) -> Forwarding | None:
        """Count a new request, and apply its fault. Return the output if the fault decides it."""
        self._labeler = self._labeler or select_labeler(data)
        label = None
        if self._request:
            self._labeler.on_more_data(data)
        else:
            label = self._labeler.on_request(data)
        if not self._labeler.is_decoding:
            self._tracker.traffic.add_stream_data(self._link, label, self.site, data)
        if not label:
            return None
        self._request = label, self.site
        if not (fault := self._count(label, self.site, is_reply=False)):
            return None
        self._tracker.report_reached(fault, self._link, self.site)
        if fault.effect is StepEffect.STATUS_503:
            self._mode = _Mode.CLOSED
            method, is_client = label.text.partition(" ")[0], self._link[0] == CLIENTS
            response = format_injected_response(503, method, is_for_client=is_client)
            return Forwarding(b"", True, response, eof_to_client=True, discarded=True)
        self._mode = _Mode.HOLD_REQUEST if fault.effect.is_hold else _Mode.DISCARD
        return None

    def _observe_reply(self, data: bytes) -> Forwarding | None:
        """Count a new reply, and apply its fault. Return the output if the fault decides it."""
        if self._unfinished:
            self._await_end_of_reply(*self._unfinished, data)
        if not (self._request and self._labeler and data) or self._mode is _Mode.HOLD_REQUEST:
            return None
        if self._labeler.protocol is StepProtocol.HTTP and data[9:12] == b"100":
            return None
        (request, site), self._request = self._request, None
        label = self._labeler.on_reply(request, data)
        if not (label and (fault := self._count(label, site, is_reply=True))):
            return None
        if fault.effect in _AFTER_REPLY_EFFECTS:
            self._await_end_of_reply(fault, site, b"", data)
            return None
        self._tracker.report_reached(fault, self._link, site)
        self._mode = _Mode.HOLD_REPLY if fault.effect is StepEffect.DELAY_REPLY else _Mode.DISCARD
        return self._close() if fault.effect is StepEffect.LOSE_REPLY else None

    def _await_end_of_reply(self, fault: StepFault, site: str, earlier: bytes, data: bytes) -> None:
        assert self._labeler is not None
        self._unfinished = fault, site, earlier + data
        if not data or self._labeler.is_complete_reply(earlier + data):
            self._unfinished = None
            self._tracker.report_reached(fault, self._link, site)
