"""The sequence that a workload supplies to the service check, and what the check records.

The rules are in docs/recovery.md, and `workloads/service_*.py` apply them.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Sequence
from enum import StrEnum
from typing import Any

from msgspec import UNSET, Struct

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.history.history import Call
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op, ProcessId

MIN_RECOVERY_TIME = 5 * SECOND
# How long a run waits for a simulated program, which may be in a long backoff or timeout.
SIMULATED_MAX_DELAY = 600 * SECOND
# How long clients wait for a system to begin serving, or to resume if the plan sets no limit.
SERVICE_TIMEOUT = 30 * SECOND
START_TIMEOUT = 120 * SECOND  # The same for a program that has not served since its restart.
# A younger write that no node shows may still be on its way to the copies that serve reads.
MIN_LOSS_AGE = 1 * SECOND
MIN_FAILURES = 3  # Fewer failures in a row may have nothing to do with each other.
MAX_BACKLOG = 100  # How many older elements a sequence takes from a queue to reach its own.
MAX_CHECKED_KEYS = 100
NOT_LEADER = "not-leader"  # The error code with which a client declares a follower's refusal.

STAGE_F = "stage"  # The `f` of the events whose value is the `RunStage` that begins.
SERVICE_REPORT_F = "service-check"  # The `f` of the event whose value is a `ServiceReport`.


class RunStage(StrEnum):
    """Why the clients send a request. A history begins with `WORKLOAD`, unless it names another."""

    BASELINE = "baseline"
    WORKLOAD = "workload"
    SERVICE_CHECK = "service-check"
    FINAL_READS = "final-reads"


class Wait(StrEnum):
    """Something that a visit waits for. Each is a key of a plan's `short_waits`."""

    FAILOVER = "failover"
    RECOVERY = "recovery"
    EFFECT = "effect"
    REPLICAS = "replicas"
    CHECKPOINT = "checkpoint"


class ServiceStep(Struct, frozen=True):
    """A request that must succeed on a quiet, healthy system.

    Attributes:
        request: The invocation, or a function that returns one for each attempt. A write needs the
            function, because a failed attempt may have used up its unique value.
        shows_effect: Returns whether a result reflects the sequence's latest write. The request is
            repeated until it does. Omit it if the workload's checker notices an ignored write.
        client: The process whose client must send the request, such as the holder of a lock.
        cleanup: What that client sends if the step fails, such as the release of its lock.
        may_be_rejected: Why even a healthy system may reject the request in this run, or "". Such
            a rejection makes the run unknown.
    """

    request: Op | Callable[[], Op]
    shows_effect: Callable[[Any], bool] | None = None
    client: ProcessId | None = None
    cleanup: Op | None = None
    may_be_rejected: str = ""


# Yields steps, and receives the successful call of each. It is abandoned if a step fails.
ServiceSteps = Generator[ServiceStep, Call, Any]


class ServiceSequence(Struct, frozen=True):
    """A short series of steps that uses each operation of a workload.

    Attributes:
        run: Returns the steps for one key.
        list_keys: Returns the keys that the workload has used so far.
        read: Returns steps that only read a key. It must be set if `run` overwrites a value,
            which could hide a lost write. `run` then gets used keys only after the final reads.
        create_key: Returns an unused key, if `read` is set and the workload creates keys.
        sends_reads: False if the workload reads only at the end, as on a system whose reads may
            be stale. The check then omits the steps that read.
        lease: For how long a vanished client may keep a lock, in nanoseconds.
        wind_down: Generates the operations that end the workload's unfinished business, such as
            the releases of the locks that clients hold when it stops.
        on_completion: Receives the completion of each request of the check, even if it failed.
        on_empty_followers: Is called if some nodes may call a queue empty, although another node
            has its values. A drain must then ask each node.
    """

    run: Callable[[Any], ServiceSteps]
    list_keys: Callable[[], Sequence[Any]] = lambda: (UNSET,)
    read: Callable[[Any], ServiceSteps] | None = None
    create_key: Callable[[], Any] | None = None
    sends_reads: bool = True
    lease: Nanos = 0
    wind_down: Any = None  # harness.generator.GeneratorLike
    on_completion: Callable[[Op], None] = lambda completion: None
    on_empty_followers: Callable[[], None] = lambda: None


class ServiceSymptom(StrEnum):
    """How a round of the service check failed."""

    ERROR = "error"  # A step got neither a success nor a known refusal.
    REFUSED = "refused"  # Too few nodes served a step, although the others only refused it.
    NO_EFFECT = "no-effect"  # A write was acknowledged, but no read reflected it.
    UNHEALTHY = "unhealthy"  # A node did not pass its health check.
    NOT_REPEATED = "not-repeated"  # A workload without a sequence hardly sent an operation again.


class ServiceFailure(Struct, frozen=True, omit_defaults=True):
    """The problem that the service check still had when it gave up.

    Attributes:
        operation: The kind of operation, from `classify_operation`.
        nodes: The nodes through which the step failed.
        request: The history index of the step's last invocation, or -1 for a health check.
        detail: The output of the health check, or the step's `may_be_rejected`.
        error: The code of that invocation's error, or "".
        is_partial: Whether the step succeeded through another node.
        is_new_key: Whether the sequence had to create its key.
        is_intermittent: Whether rounds kept alternating between success and failure.
        serves_new_clients: Whether the round then succeeded with new clients.
        serves_other_keys: Whether it succeeded with another key, but through no node with this one.
        extended_timeout: The longer timeout of a last request that also got no answer, or 0.
        starved_nodes: The nodes that got too little CPU time to be blamed for the failure.
    """

    symptom: ServiceSymptom
    operation: str
    nodes: tuple[NodeId, ...]
    request: int = -1
    detail: str = ""
    is_partial: bool = False
    is_new_key: bool = False
    is_intermittent: bool = False
    serves_new_clients: bool = False
    serves_other_keys: bool = False
    error: str = ""
    extended_timeout: Nanos = 0
    starved_nodes: tuple[NodeId, ...] = ()


class RecoveryRule(StrEnum):
    """What a run's verdict on recovery rests on."""

    SEQUENCE = "sequence"
    REPETITION = "repetition"  # Each operation that succeeded before must succeed again.
    NONE = "none"


class ServiceReport(Struct, omit_defaults=True):
    """What the service check has found. It is the last entry that a run's generator records.

    Attributes:
        homes: The node of each client thread.
        declared_refusals: The error codes in the plan's `refusals`.
        measured_refusals: For each kind of operation, the error codes that a node kept giving in
            the baseline while another node served the operation.
        server_counts: For each kind of operation, how many nodes served it in the baseline.
        baseline_failure: Why the baseline did not pass. The run then has no workload or faults.
        failure: Why the check after the healing did not pass.
        setbacks: The periods after the healing in which a round kept failing, or a write did not
            show, from the first such request to the last. Those under a second are omitted.
        lease: See `ServiceSequence`.
    """

    rule: RecoveryRule = RecoveryRule.NONE
    homes: tuple[NodeId, ...] = ()
    declared_refusals: tuple[str, ...] = ()
    measured_refusals: dict[str, list[str]] = {}
    server_counts: dict[str, int] = {}
    baseline_failure: ServiceFailure | None = None
    failure: ServiceFailure | None = None
    setbacks: list[tuple[Nanos, Nanos]] = []
    lease: Nanos = 0

    def is_refusal(self, operation: str, code: str) -> bool:
        """Return whether an error code is a known refusal of a kind of operation."""
        if code == NOT_LEADER or code in self.declared_refusals:
            return True
        return code in self.measured_refusals.get(operation, ())

    def find_node(self, invocation: Op) -> NodeId:
        """Return the node that a request names, or else that of its client, or else ""."""
        if invocation.node or not self.homes:
            return invocation.node or ""
        return self.homes[int(invocation.process) % len(self.homes)]
