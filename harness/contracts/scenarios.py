"""What a sweep asks of one cluster, and what the history of that cluster records.

A scenario consists of scripts: a command is one script, and a workload has one for each operation.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from enum import StrEnum
from typing import TypeAlias

import msgspec
from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.contracts.effects import Difference, EffectOutcome, EffectReference, Effects
from weaklink.harness.contracts.steps import Step, StepEvent, StepFault
from weaklink.harness.history.op import WATCH, Op, observation

SCENARIO_F, EFFECTS_CHECK = "scenario", "effects"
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

    def __str__(self) -> str:
        return str(self.status or "no reply") + " with an error" * self.has_error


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
        is_repeatable: Whether its client may send it twice.
        commits: In a survey, the commits until its last effect.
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
        status: As in `ClientReply`, like `has_error`.
        latency: The longest time from its reply to its last effect or write.
    """

    request: RequestId
    status: int
    reference: EffectReference
    latency: Nanos = 0
    has_error: bool = False


class Repeatability(StrEnum):
    """How a script can be executed again in one cluster."""

    SAME_INPUTS = "same-inputs"
    NEW_INPUTS = "new-inputs"  # Its random values must change, as when it books a seat.
    AFTER_TEARDOWN = "after-teardown"  # Only if the last execution got as far as its teardown.
    SAME_AFTER_TEARDOWN = "same-after-teardown"  # Otherwise it works, but has other effects.
    NEVER = "never"


class CaseSpec(Struct, frozen=True):
    """The faults to inject into one request.

    Attributes:
        faults: Each fault with its duration. Occurrences count from the start of the request.
        awaits_retries: Whether a service may repeat a write some time after the fault.
        step_timeout: How long after the reply a step may occur, if that is more than usual.
    """

    key: str
    description: str
    request: RequestId
    faults: tuple[tuple[StepFault, Nanos], ...]
    awaits_retries: bool = True
    step_timeout: Nanos = 0


class SessionSpec(Struct, frozen=True, omit_defaults=True):
    """The work of one cluster. Without `profiles`, that is a survey, which learns them.

    Without `cases`, it is a control, which shows what changes as time passes.

    Attributes:
        scripts: The scripts to execute. If there are none, a survey tries all.
        window: How long a request's effects may take without a fault. 0 selects the default.
        idle_steps: The steps without requests, each with `is_reply` and its line of code.
        is_isolated: Whether this is the only case, whose result is final.
        prelude: Cases to run before an isolated one, whose difference needs their damage.
        known: The requests and outcomes of earlier differences. Any other ends the session soon.
        effect_timeout: How long a shared cluster waits before a case becomes a suspect.
        extra_controls: How many further executions without a fault precede an isolated case.
        final_watch: The least time for which to watch the idle system at the end.
    """

    scripts: Mapping[str, Repeatability] = {}
    profiles: tuple[RequestProfile, ...] = ()
    window: Nanos = 0
    idle_steps: tuple[tuple[Step, bool, str], ...] = ()
    cases: tuple[CaseSpec, ...] = ()
    is_isolated: bool = False
    prelude: tuple[CaseSpec, ...] = ()
    known: tuple[tuple[str, EffectOutcome], ...] = ()
    effect_timeout: Nanos = 0
    extra_controls: int = 0
    final_watch: Nanos = 0


class StoreCoverage(Struct, frozen=True):
    """Which data a run can observe.

    Attributes:
        observed: The services whose data is compared, including stubs.
        omitted: For data that is not compared by default, a note that says how to include it.
        failed: For data that should have been compared but cannot be read, the reason.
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
    failed: tuple[str, ...] = ()
    embedded: tuple[str, ...] = ()
    oversized: tuple[str, ...] = ()
    durable: tuple[str, ...] = ()
    unnamed: tuple[str, ...] = ()
    opaque: tuple[str, ...] = ()
    programs: tuple[str, ...] = ()
    written_files: dict[str, tuple[str, ...]] = {}


class SurveyRecord(Struct, frozen=True, tag="survey"):
    """What a system does without faults.

    Attributes:
        executions: The requests of each execution from which references are learned.
        warm_ups: The requests of each script's first execution.
        background: What changed in each period without requests.
        idle_steps: The steps in such a period.
        idle_time: The length of the longest of these periods.
        window: As in `SessionSpec`.
        failures: For each script that did not succeed, the reason.
        idle_commits: The commits in each period without requests.
    """

    scripts: dict[str, Repeatability]
    executions: tuple[tuple[RequestObservation, ...], ...]
    warm_ups: tuple[RequestObservation, ...]
    background: tuple[Effects, ...]
    idle_steps: tuple[StepEvent, ...]
    idle_time: Nanos
    window: Nanos
    stores: StoreCoverage
    failures: dict[str, str] = {}
    idle_commits: tuple[CommitSample, ...] = ()


class ProfileRecord(Struct, frozen=True, tag="profiles"):
    """The profiles with which a cluster's cases are compared, after its own control executions."""

    profiles: tuple[RequestProfile, ...]


class CaseRecord(Struct, frozen=True, omit_defaults=True, tag="case"):
    """What happened in a case.

    Attributes:
        key: As in `CaseSpec`, like `description`.
        faulted: The request, or None if the script did not get that far.
        is_reached: Whether all faults were injected.
        problem: Why a fault or an observation failed, or "".
        retry: The retry. Its effects include those of `faulted`.
        failed_probes: The request that went wrong in each of the first and the last probes.
        has_recovered: Whether a probe worked in the end, or None if probes show nothing.
        probe_time: How long the probes took.
        probe_effects: What the same request did in the probe that worked.
        earlier_effects: What it did in its last execution before the fault, if there was one.
        has_failed_check: Whether a property did not hold afterwards, or a node has failed.
        is_spoiled: Whether a property held until the retry, which it does not expect.
    """

    key: str
    description: str
    faulted: RequestObservation | None = None
    is_reached: bool = True
    problem: str = ""
    retry: RequestObservation | None = None
    failed_probes: tuple[RequestObservation, ...] = ()
    has_recovered: bool | None = None
    probe_time: Nanos = 0
    probe_effects: Effects = ()
    earlier_effects: Effects = ()
    has_failed_check: bool = False
    is_spoiled: bool = False


class LateEffectsRecord(Struct, frozen=True, tag="late-effects"):
    """Changes that belong to no request in progress, and so perhaps to an earlier case."""

    effects: Effects


class SessionEndRecord(Struct, frozen=True, tag="end"):
    """The final watch has ended."""

    stores: StoreCoverage


ScenarioRecord: TypeAlias = (
    SurveyRecord | ProfileRecord | CaseRecord | LateEffectsRecord | SessionEndRecord
)


class RequestSummary(Struct, frozen=True):
    """What a sweep has learned about a request.

    Attributes:
        normal: A phrase for each of its effects, such as "+1 orders".
        masked_counts: The tables whose row counts are not compared.
        masked_columns: The columns whose values are compared at most by their form.
        is_complete: Whether all its cases were selected, and have a result.
    """

    label: str
    normal: tuple[str, ...]
    masked_counts: tuple[str, ...]
    masked_columns: tuple[str, ...]
    is_complete: bool


class SweepFinding(Struct, frozen=True):
    """The cases in which one request has the same kind of difference, or fails the same check.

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
