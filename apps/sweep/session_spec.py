"""What a sweep asks of one cluster, and what the history of that cluster records.

A scenario consists of scripts: a command is one script, and a workload has one for each operation.
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import StrEnum
from http import HTTPStatus
from typing import TypeAlias

import msgspec
from msgspec import Struct

from weaklink.apps.intercept.steps import Step, StepEvent, StepFault
from weaklink.apps.sweep.effects.records import Difference, EffectReference, Effects, TableKey
from weaklink.checker.proof.gaps import Gap
from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.op import WATCH, Op, observation

SCENARIO_F = "scenario"
EFFECTS_CHECK = "effects"
FIRST_CHECKPOINT = "start"
FILES_TABLE = "volume-files"  # Stands for the files of a service in `observe.ignore`.


class ClientReply(Struct, frozen=True):
    """The response to a client's request.

    Attributes:
        status: The HTTP status, or 0 if no complete response arrived.
        excerpt: The beginning of an error's body.
        has_error: Whether a successful response reports an error in its body, as in GraphQL.
    """

    status: int = 0
    excerpt: str = ""
    has_error: bool = False

    @property
    def is_failure(self) -> bool:
        """Whether it is missing, or reports any error."""
        return self.has_error or not 0 < self.status < HTTPStatus.BAD_REQUEST

    @property
    def is_served(self) -> bool:
        """Whether the application has accepted or rejected the request, rather than failed."""
        return not self.has_error and 0 < self.status < HTTPStatus.INTERNAL_SERVER_ERROR

    def __str__(self) -> str:
        text = str(self.status or "no reply")
        return f"{text} with an error" if self.has_error else text


class RequestId(Struct, frozen=True, order=True):
    """The `ordinal`th request with this `label` in a script, counted from 1."""

    script: str
    label: str
    ordinal: int = 1


class CommitSample(Struct, frozen=True):
    """The number of commits within `duration`, for each embedded store where it is known."""

    counts: dict[str, int] = {}
    duration: Nanos = 0


class RequestObservation(Struct, frozen=True, omit_defaults=True):
    """One execution of a request.

    Attributes:
        effects: The changes from just before the request until the end of the watch.
        watched: How long they were watched after the reply and the end of any fault.
        latency: When the last change occurred, from the reply. After a fault, from the request.
        steps: The steps in that time, in order. Their occurrences count from the request's start.
        is_safe: Whether its HTTP method is read-only, like GET.
        is_repeatable: Whether the plan or an idempotency key says that clients retry it.
        commits: The commits to embedded stores until its last effect.
    """

    request: RequestId
    reply: ClientReply
    effects: Effects = ()
    watched: Nanos = 0
    latency: Nanos = 0
    steps: tuple[StepEvent, ...] = ()
    is_safe: bool = False
    is_repeatable: bool = False
    commits: CommitSample | None = None


class RequestProfile(Struct, frozen=True):
    """What a request does without a fault.

    Attributes:
        reply: The reply to one request.
        reference: The effects of one request.
        retried: The same without the generated keys, which a failed attempt may use up.
        second_reply: The reply to a second, identical request.
        twice: The effects of both requests together, also without the generated keys.
        probe: What the request does in every execution of a workload's script. It is None for a
            command, and for a script that works only once.
        latency: The longest time from a reply to the last effect or write.
    """

    request: RequestId
    reply: ClientReply
    reference: EffectReference
    retried: EffectReference = EffectReference()
    second_reply: ClientReply = ClientReply()
    twice: EffectReference = EffectReference()
    probe: EffectReference | None = None
    latency: Nanos = 0


class StartMode(StrEnum):
    """How a run reaches its request. The quickest way comes first."""

    REPLAY = "replay"  # Restore the request's checkpoint, and send the recorded bytes.
    RESTORE = "restore"  # Restore the first checkpoint, and run the scenario up to the request.
    FRESH = "fresh"  # Start a new system, and run the scenario up to the request.


class CaseKind(StrEnum):
    """How many requests a case sends while its faults last."""

    SINGLE = "single"
    DOUBLE_SUBMIT = "double-submit"
    BACKLOG = "backlog"


class CaseSpec(Struct, frozen=True):
    """The faults to inject into one request.

    Attributes:
        faults: Each fault with its duration. Occurrences count from the start of the request.
        awaits_retries: Whether a service may repeat a write some time after the fault.
        step_timeout: How long after the reply a step may occur, if that is more than usual.
    """

    description: str
    faults: tuple[tuple[StepFault, Nanos], ...]
    kind: CaseKind = CaseKind.SINGLE
    awaits_retries: bool = True
    step_timeout: Nanos = 0


class ControlSpec(Struct, frozen=True):
    """A run with the restarts and the wait of a case, but without a fault in the request.

    Attributes:
        restarted: The nodes to kill and start again.
        sends_first: Whether the request is sent before the restarts, as well as after the wait.
        wait: The least time from the start of the first request to that of the second.
    """

    restarted: tuple[str, ...] = ()
    sends_first: bool = True
    wait: Nanos = 0


class ScenarioFacts(Struct, frozen=True, omit_defaults=True):
    """What later runs must know of the recording.

    Attributes:
        scripts: The scripts that succeeded, in their order.
        labels: The labels of all requests that may get faults.
        window: How long the system may be silent before a request has had all its effects.
        idle_steps: The steps without requests, each with `is_reply` and its line of code.
        busy_tables: What changes without requests.
        outgoing: The steps that publish a message which no service consumes.
        started_s: When the recording started, in seconds since the epoch.
    """

    scripts: tuple[str, ...] = ()
    labels: tuple[str, ...] = ()
    window: Nanos = 0
    idle_steps: tuple[tuple[Step, bool, str], ...] = ()
    busy_tables: tuple[TableKey, ...] = ()
    outgoing: tuple[Step, ...] = ()
    started_s: float = 0


class SessionSpec(Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """The work of one run of a sweep.

    Without a `request`, it is the recording. Otherwise it is a `case`, a `control`, or else a
    reference run, from which the `profile` is learned.

    Attributes:
        checkpoint_store: The directory of the checkpoints, or "" if the run uses none.
        checkpoint: The checkpoint from which the run starts, or "".
        start: How the run reaches its request. A recording saves the checkpoints for this mode.
        named_reads: Parts of the labels of a command's reads that may get faults.
        is_interactive: Whether a person sends the requests, at any pace.
        has_checks: Whether the plan has written checks, which must not see a copy of a request.
        advances_sequences: Whether the databases skip some IDs first, as after a rollback.
    """

    request: RequestId | None = None
    case: CaseSpec | None = None
    control: ControlSpec | None = None
    profile: RequestProfile | None = None
    facts: ScenarioFacts = ScenarioFacts()
    checkpoint_store: str = ""
    checkpoint: str = ""
    start: StartMode = StartMode.FRESH
    named_reads: tuple[str, ...] = ()
    is_interactive: bool = False
    has_checks: bool = False
    advances_sequences: bool = False

    @property
    def faults(self) -> list[StepFault]:
        """The faults that the run injects."""
        return [fault for fault, _ in self.case.faults] if self.case else []

    @property
    def applies_checks(self) -> bool:
        """Whether the run's history is one that the plan's own clients could have produced."""
        if self.case:
            return self.case.kind is CaseKind.SINGLE
        return self.request is None


class StoreCoverage(Struct, frozen=True):
    """Which data a run can observe.

    Attributes:
        observed: The services whose data is compared, including stubs.
        omitted: Notes on what is not compared in any service, and on patterns that match nothing.
        failed: Each service with data that cannot be read, and the reason.
        embedded: The services whose commits are no requests to a server, as with SQLite.
        oversized: Each "service.table" of which only the number of rows is compared.
        durable: The Redis servers in containers that sync each write before they acknowledge it.
        unnamed: The Redis servers with lasting data that the plan neither observes nor ignores.
        opaque: The services that may serve HTTP, have no observed data, and are not ignored.
        programs: The services that are neither databases nor stubs, and are not ignored.
        written_files: Examples of the non-SQLite files that changed in each service's volumes.
    """

    observed: tuple[str, ...] = ()
    omitted: tuple[str, ...] = ()
    failed: tuple[tuple[str, str], ...] = ()
    embedded: tuple[str, ...] = ()
    oversized: tuple[str, ...] = ()
    durable: tuple[str, ...] = ()
    unnamed: tuple[str, ...] = ()
    opaque: tuple[str, ...] = ()
    programs: tuple[str, ...] = ()
    written_files: dict[str, tuple[str, ...]] = {}


class RecordedRequest(Struct, frozen=True):
    """A request of the recording that may get faults.

    Attributes:
        tables: What changed until its reply.
        late_tables: What changed from then until the next recorded request.
        steps: The first occurrence of each step in both periods, other than those of idle work.
        checkpoint: The checkpoint from just before the request, or "".
    """

    request: RequestId
    reply: ClientReply
    tables: tuple[TableKey, ...] = ()
    late_tables: tuple[TableKey, ...] = ()
    steps: tuple[StepEvent, ...] = ()
    checkpoint: str = ""


class ScenarioRecording(Struct, frozen=True, tag="recording"):
    """What one execution of the scenario, and then the idle system, did without faults.

    Attributes:
        background: What changed in each period without requests.
        idle_steps: The steps in such a period.
        idle_time: The length of the longest of these periods.
        idle_commits: The commits in each of them.
        failures: For each script that did not succeed, the reason.
        writing_reads: The labels of a command's other reads during which their receiver wrote.
        has_first_checkpoint: Whether the system was saved before the scenario.
        checkpoint_problem: Why a checkpoint could not be saved, or "".
    """

    facts: ScenarioFacts = ScenarioFacts()
    requests: tuple[RecordedRequest, ...] = ()
    stores: StoreCoverage = StoreCoverage()
    background: tuple[Effects, ...] = ()
    idle_steps: tuple[StepEvent, ...] = ()
    idle_time: Nanos = 0
    idle_commits: tuple[CommitSample, ...] = ()
    failures: dict[str, str] = {}
    writing_reads: tuple[str, ...] = ()
    has_first_checkpoint: bool = False
    checkpoint_problem: str = ""


class CaseRecord(Struct, frozen=True, omit_defaults=True, tag="case"):
    """What happened in a case, a control or a reference run.

    Attributes:
        description: As in `CaseSpec`, like `kind`.
        faulted: The first attempt, or None if the run did not get that far.
        is_reached: Whether all faults were injected.
        problem: Why the scenario, a fault or an observation failed, or "".
        other_replies: The replies to the other requests of a double submit or a backlog, whose
            effects are part of `faulted`.
        restarted: The nodes that were restarted during the first attempt.
        elapsed: The time from the start of the first attempt to the end of its watch.
        retry: The second, identical request. Its effects include those of `faulted`.
        probe: In a reference run, the request in a further execution of a workload's script.
        failed_probes: The first and the last of such executions that went wrong after a fault.
        has_recovered: Whether a probe worked in the end, or None if there was none.
        probe_time: How long the probes, or else the retries, took.
    """

    description: str
    faulted: RequestObservation | None = None
    is_reached: bool = True
    problem: str = ""
    kind: CaseKind = CaseKind.SINGLE
    other_replies: tuple[ClientReply, ...] = ()
    restarted: tuple[str, ...] = ()
    elapsed: Nanos = 0
    retry: RequestObservation | None = None
    probe: RequestObservation | None = None
    failed_probes: tuple[RequestObservation, ...] = ()
    has_recovered: bool | None = None
    probe_time: Nanos = 0
    stores: StoreCoverage = StoreCoverage()


ScenarioRecord: TypeAlias = ScenarioRecording | CaseRecord


class RequestSummary(Struct, frozen=True):
    """What a sweep has learned about a request.

    Attributes:
        normal: A phrase for each of its effects, such as "+1 orders".
        masked_counts: The tables whose row counts are not compared.
        masked_columns: The columns whose values vary. Only their constant words are compared.
        is_complete: Whether all its cases were selected, and have a result.
        title: The label, with a number if it has several requests, as in "POST /graphql #2".
    """

    label: str
    normal: tuple[str, ...]
    masked_counts: tuple[str, ...]
    masked_columns: tuple[str, ...]
    is_complete: bool
    title: str = ""


class ServiceCoverage(Struct, frozen=True):
    """What a sweep has tested of one service, or of the clients' requests.

    Attributes:
        is_used: Whether a request caused a step that the service sent or received.
        fault_count: The number of cases that injected a fault at such a step.
        data: "compared", "messages", "not compared", "unreadable", "ignored", or "-" for none.
        untested: What was not tested, and why. These are gaps only with strict coverage.
    """

    service: str
    is_used: bool
    fault_count: int
    data: str
    untested: tuple[Gap, ...] = ()


class SweepFinding(Struct, frozen=True):
    """The cases in which one request suffers the same harm, or fails the same check.

    Attributes:
        request: The request's label, or "" for cases under the whole workload.
        differences: Those of all its cases, the example's first. A failure has them if
            its example does. They explain it, and are also reported as another finding.
        check: The check that failed, or "" if this is a difference.
        signatures: The failure signatures of the confirming runs.
        summary: One line about the example.
        cases: The descriptions of all cases, starting with the example.
        reproduce: The command that runs the example.
        directory: The example's saved run, relative to the results directory, or "".
        example: What happened in the example, unless it ran under the whole workload.
        normal: The same request without a fault.
        accepted_reason: Why the user accepts it, or None if it is new.
        code: The finding code of a failure, or "".
        excess: For a new difference that is accepted in part, the other deviations.
        is_race: Whether the example failed although a request was only late.
        is_for_review: Whether it is only listed, because it shows no harm.
    """

    request: str
    differences: tuple[Difference, ...]
    check: str
    signatures: tuple[str, ...]
    summary: str
    cases: tuple[str, ...]
    reproduce: str
    directory: str
    example: CaseRecord | None = None
    normal: RequestObservation | None = None
    accepted_reason: str | None = None
    code: str = ""
    excess: tuple[str, ...] = ()
    is_race: bool = False
    is_for_review: bool = False

    @property
    def fails_sweep(self) -> bool:
        """Whether it is neither accepted nor only listed for review."""
        return self.accepted_reason is None and not self.is_for_review

    @property
    def outcome(self) -> str:
        """The outcome of a difference, or "failed"."""
        return "failed" if self.check else self.differences[0].outcome.value


def encode_scenario_record(record: ScenarioRecord) -> Op:
    """Return the event that stores a record in a history."""
    return observation(SCENARIO_F, msgspec.json.decode(msgspec.json.encode(record)))


def find_scenario_records(ops: Iterable[Op]) -> tuple[ScenarioRecord, ...]:
    """Return the records among the events of a history."""
    values = [op.value for op in ops if op.process == WATCH and op.f == SCENARIO_F]
    return msgspec.convert(values, tuple[ScenarioRecord, ...])


def find_case_record(records: Iterable[ScenarioRecord]) -> CaseRecord | None:
    """Return the record of a case, a control or a reference run, if the run got that far."""
    return next((record for record in records if isinstance(record, CaseRecord)), None)
