"""What the controller knows about a capture: its writers, the run's clock, and the faults.

As in the capture, times are readings of the machine's monotonic clock.
"""

from __future__ import annotations

from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.nemesis.actions import DirectedLink

MANIFEST_FILE = "manifest.json"  # Next to the capture files.


class DeliveryFault(Struct):
    """A period in which a fault could drop or delay the messages on some links.

    Attributes:
        reason: The text for `MessageRecord.reason`, or "" if the fault drops nothing.
        links: The links. CLIENTS stands for any client.
        start: When the controller requested the fault, or noticed a crash.
        end: When the healing was confirmed, or None if it never was.
        is_total: Whether the fault drops every message.
        max_delay: How long the fault can hold a message back.
    """

    reason: str
    links: frozenset[DirectedLink]
    start: Nanos
    end: Nanos | None = None
    is_total: bool = True
    max_delay: Nanos = 0

    def is_active(self, time: Nanos) -> bool:
        """Return whether `time` is in the period."""
        return self.start <= time and (self.end is None or time <= self.end)


class CaptureManifest(Struct):
    """The facts that are needed to interpret the capture files of a run.

    Attributes:
        writers: How many processes should have written each file, by node or CLIENTS.
        faults: The faults that could drop or delay messages.
        stops: When each node was killed, or found to have crashed.
        origin: The start of the history's clock.
        stalls: The `(start, end)` periods in which the history's clock was paused, in order.
        end: When the controller began to stop the clients and the nodes.
        is_remote: Whether the nodes ran on other machines, where nothing is captured.
    """

    writers: dict[str, int] = {}
    faults: list[DeliveryFault] = []
    stops: dict[str, list[Nanos]] = {}
    origin: Nanos = 0
    stalls: list[tuple[Nanos, Nanos]] = []
    end: Nanos = 0
    is_remote: bool = False

    def to_history_time(self, time: Nanos) -> Nanos:
        """Convert a reading of the monotonic clock to the history's clock."""
        stalled = sum(min(time, end) - start for start, end in self.stalls if start < time)
        return time - stalled - self.origin

    def to_monotonic_time(self, history_time: Nanos) -> Nanos:
        """Return the first reading of the monotonic clock at a time on the history's clock."""
        time = history_time + self.origin
        for start, end in self.stalls:
            if start < time:
                time += end - start
        return time

    def find_drop_reason(self, link: DirectedLink, sent: Nanos) -> str:
        """Return the fault that explains a lost message, or "" if there is none.

        The fault was active on the link when the message was sent, or else it blocked the link
        while another fault was delaying the message.
        """
        on_link = [fault for fault in self.faults if link in fault.links]
        active = [fault for fault in on_link if fault.is_active(sent)]
        due = sent + sum(fault.max_delay for fault in active)
        candidates = sorted(active, key=lambda fault: not fault.is_total)
        candidates += [fault for fault in on_link if fault.is_total and sent < fault.start <= due]
        return next((fault.reason for fault in candidates if fault.reason), "")
