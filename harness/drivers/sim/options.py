"""The options of the state machine simulator."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Meta

from weaklink.harness.base.durations import MS, US
from weaklink.harness.base.options import Duration
from weaklink.harness.interfaces.bandwidth import BandwidthOptions
from weaklink.harness.interfaces.driver import ClockDrift

ResumeOrder = Literal["arrival", "messages-first", "timers-first"]


class SimOptions(BandwidthOptions):
    """Options of the `sim` driver.

    Attributes:
        latency: The minimum time that a simulated message takes.
        jitter: The maximum random time that is added to the latency.
        fsync: The mean time that a simulated sync takes. Each takes 0.5 to 1.5 times as long.
        warmup: The time between the start of the nodes and the start of the clients.
        cooldown: How long the nodes keep running after the clients have finished.
        check_every: The number of simulator events between two invariant checks.
        invariants: Whether the simulator checks the system's invariants.
        clock_drift: The fraction by which a simulated node's clock may run fast or slow.
        clock_skew: The maximum time by which a simulated state machine's clock starts ahead.
        resume_order: The order in which a node handles its waiting messages and overdue timers
            after a pause.
        reseed: The interval at which the random streams of links, disks and state machines restart
            from the seed, so that a change to the plan does not affect later draws. 0 means never.
        max_events: The number of simulator events after which the run continues as if it had
            reached its time limit. 0 means no limit.
        max_recovery_events: The number of events beyond `max_events` after which a run that still
            has not finished is abandoned.
    """

    latency: Duration = 200 * US
    jitter: Duration = 200 * US
    fsync: Duration = 200 * US
    warmup: Duration = 0
    cooldown: Duration = 500 * MS
    check_every: Annotated[int, Meta(ge=1)] = 250
    invariants: bool = True
    clock_drift: ClockDrift = 0.0
    clock_skew: Duration = 0
    resume_order: ResumeOrder = "arrival"
    reseed: Duration = 0
    max_events: Annotated[int, Meta(ge=0)] = 0
    max_recovery_events: Annotated[int, Meta(ge=1)] = 200_000
