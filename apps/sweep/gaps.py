"""Find what a sweep should have tried, but did not. See apps/docs/reference/sweep.md."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from fnmatch import fnmatchcase

from msgspec import Struct
from msgspec.structs import asdict

from weaklink.apps.codes import AppGapCode
from weaklink.apps.intercept.protocols.registry import DECODERS
from weaklink.apps.intercept.steps import Step, StepEvent, StepKind
from weaklink.apps.intercept.traffic import TrafficFlow, TrafficKind, UndecodedTraffic
from weaklink.apps.services.stubs.calls import suggest_stub
from weaklink.apps.sweep.sweep_cases import SweepCase, SweepStatus
from weaklink.checker.proof.gaps import Gap, mark_accepted
from weaklink.harness.base.text import pluralize
from weaklink.nemesis.actions import CLIENTS

_WRITE_KINDS = (StepKind.WRITE, StepKind.UNCOMMITTED_WRITE)
_FLOW_DESCRIPTIONS = {
    TrafficKind.AMBIGUOUS: "the requests from {sender} to {receiver} could not be told apart",
    TrafficKind.DIRECT: "the requests from {sender} to port {port} of {receiver} got no faults",
    TrafficKind.EXTERNAL: "the requests from {sender} to {receiver}:{port} got no faults",
    TrafficKind.BLOCKED: "the calls from {sender} to {receiver}, outside the project, were blocked",
    TrafficKind.DATAGRAM: "the datagrams from {sender} to port {port} of {receiver} got no faults",
    TrafficKind.UNIX_SOCKET: "the requests from {sender} to the socket {receiver} got no faults",
}
_DECODED_PROTOCOLS = ", ".join(decoder.name for decoder in DECODERS)
_FLOW_REMEDIES = {
    TrafficKind.AMBIGUOUS: f"A sweep decodes {_DECODED_PROTOCOLS}. If the link "
    "uses one of them, turn off TLS and compression. Otherwise test it with `weaklink fuzz`.",
    TrafficKind.DIRECT: "Only assigned ports are intercepted. Have `{receiver}` serve these "
    "requests on the port `{{client}}`, and pass its placeholder to `{sender}`, as in "
    '`environment: {{URL: "{{{placeholder}}}"}}`.',
    TrafficKind.EXTERNAL: "That server is outside the system. Add it or a stub of it to the plan's "
    "`services`, and pass its placeholder to `{sender}`.",
    TrafficKind.DATAGRAM: "A sweep does not intercept UDP. Test the link with `weaklink fuzz`.",
    TrafficKind.UNIX_SOCKET: "A sweep does not intercept Unix sockets. Have `{sender}` connect to "
    "one of the plan's services over TCP.",
}
_UNOBSERVED_TRAFFIC = Gap(
    AppGapCode.TRAFFIC_NOT_OBSERVED,
    "connections that bypass the interception could not be observed",
    "That needs network namespaces and nftables, which `weaklink doctor` checks, and a plan "
    "without `network_backend: proxy` or `base_port`. Python programs can use `--driver sim`.",
)
ENDED_WHILE_LEARNING = Gap(
    AppGapCode.NO_FAULT_INJECTED,
    "the sweep ended before it had learned the requests, and injected no fault",
    "Allow more time with `--max-time`. Such a sweep never passes, even if this gap is accepted.",
)
_SINGLE_CLIENT = Gap(
    AppGapCode.RACE_WITH_ONE_CLIENT,
    "requests were held to find races, but there was no second client to race with",
    "Set `concurrency: 2` or more in the plan.",
)


class ObservedActivity(Struct, frozen=True):
    """What the services did in one run without faults."""

    steps: Sequence[StepEvent] = ()
    traffic: UndecodedTraffic = UndecodedTraffic()


class CaseCoverage(Struct, frozen=True):
    """What became of a case.

    Attributes:
        gaps: The gaps of its run.
        missed_attempts: For each run that did not reach the case's step, the steps of that run.
    """

    case: SweepCase
    status: SweepStatus
    gaps: Sequence[Gap] = ()
    missed_attempts: Sequence[Collection[Step]] = ()


class SweepCoverage(Struct, frozen=True, kw_only=True):
    """What a sweep has observed and tried.

    Attributes:
        recording: The run from which the cases were derived.
        recording_gaps: The gaps of that run.
        idle: A longer run without clients. If it is empty, nothing counts as housekeeping.
        cases: The cases of this shard.
        has_other_shards: Whether some cases belong to other shards.
        has_deselected_cases: Whether the user's selection leaves out some cases.
        unmatched_options: The options of that selection that match no case.
        is_stopped: Whether an error, or a finding with `--fail-fast`, has stopped the sweep.
        client_count: The plan's `concurrency`.
        scenario_gaps: The gaps in the comparison of effects.
    """

    recording: ObservedActivity
    recording_gaps: Sequence[Gap] = ()
    idle: ObservedActivity = ObservedActivity()
    cases: Sequence[CaseCoverage]
    has_other_shards: bool = False
    has_deselected_cases: bool = False
    unmatched_options: Sequence[str] = ()
    is_stopped: bool = False
    client_count: int
    scenario_gaps: Sequence[Gap] = ()


def find_sweep_gaps(coverage: SweepCoverage, accepted: Collection[str]) -> tuple[Gap, ...]:
    """Return the gaps of a sweep, followed by one gap of each kind that its runs have."""
    gaps = [*_find_case_gaps(coverage), *map(_make_write_gap, _find_missed_writes(coverage))]
    gaps += [
        _make_flow_gap(flow)
        for flow in _list_untested_flows(coverage)
        if not _is_housekeeping(flow, coverage)
    ]
    if not coverage.recording.traffic.is_complete:
        gaps.append(_UNOBSERVED_TRAFFIC)
    gaps += coverage.scenario_gaps

    run_gaps = list(coverage.recording_gaps)
    for entry in coverage.cases:
        if entry.status is not SweepStatus.FAILED:
            run_gaps += entry.gaps
    known = {(gap.code, gap.message) for gap in gaps}
    last_gap_by_code = {
        gap.code: gap
        for gap in run_gaps
        if gap.code != AppGapCode.STUB_NOT_CALLED and (gap.code, gap.message) not in known
    }
    gaps += last_gap_by_code.values()
    return mark_accepted(gaps, accepted)


def list_housekeeping_traffic(coverage: SweepCoverage, sender: str) -> list[Gap]:
    """Return the untested flows of a service that are no gaps, because no client causes them."""
    untested = []
    for flow in _list_untested_flows(coverage):
        if flow.sender == sender and _is_housekeeping(flow, coverage):
            gap = _make_flow_gap(flow)
            message = f"{gap.message}, but they also occur without clients"
            untested.append(Gap(gap.code, message, "Test that link with `weaklink fuzz`."))
    return untested


def needs_idle_run(coverage: SweepCoverage) -> bool:
    """Return whether a run without clients could show that a gap is only housekeeping."""
    senders = {step.sender for step in _find_missed_writes(coverage)}
    flows = (
        flow for flow in _list_untested_flows(coverage) if flow.kind is not TrafficKind.BLOCKED
    )
    senders |= {flow.sender for flow in flows if flow.message_count}
    return bool(senders - {CLIENTS})


def is_recorded_write(case: SweepCase, recorded: Sequence[StepEvent]) -> bool:
    """Return whether a case has a single fault, at a step that writes."""
    step = case.faults[0].fault.step
    return len(case.faults) == 1 and any(
        event.step == step and event.kind in _WRITE_KINDS for event in recorded
    )


def _find_case_gaps(coverage: SweepCoverage) -> Iterator[Gap]:
    statuses = [entry.status for entry in coverage.cases]
    if count := statuses.count(SweepStatus.NOT_RUN):
        yield Gap(
            AppGapCode.CASES_NOT_RUN,
            f"{count} of {pluralize(len(statuses), 'case')} did not run",
            "The sweep stopped at a failure. Continue it with `--resume`."
            if coverage.is_stopped
            else "Allow more time with `--max-time`, or continue the sweep with `--resume`.",
        )

    is_empty_shard = coverage.has_other_shards and not statuses
    if set(statuses) <= {SweepStatus.NOT_RUN, SweepStatus.NOT_REACHED} and not is_empty_shard:
        remedy = (
            "Have the scenario send a write, or name a GET with `--request`. Pass each address to "
            "the programs with a placeholder, so that steps are found."
        )
        if coverage.is_stopped:
            remedy = "Correct the error that stopped the sweep."
        elif statuses:
            remedy = "Give the cases more time with `--max-time` and `--time-limit`."
        elif coverage.has_deselected_cases:
            remedy = "No case matches the selection. `--list` without it shows all cases."
        yield Gap(AppGapCode.NO_FAULT_INJECTED, "the sweep injected no fault", remedy)
    elif coverage.unmatched_options:
        yield Gap(
            AppGapCode.NO_FAULT_INJECTED,
            f"no selected case matches {', '.join(coverage.unmatched_options)}",
            "Correct or remove that option. `--list --depth 2` shows all cases.",
        )

    has_races = any(
        entry.case.faults[0].fault.effect.is_hold
        for entry in coverage.cases
        if not entry.case.request
    )
    if has_races and coverage.client_count == 1:
        yield _SINGLE_CLIENT


def _find_missed_writes(coverage: SweepCoverage) -> list[Step]:
    """Return the writes that clients cause in every run, but that some fault did not reach."""
    recorded = {event.step for event in coverage.recording.steps}
    housekeeping = {(event.step, event.is_reply) for event in coverage.idle.steps}
    missed: dict[Step, None] = {}
    for entry in coverage.cases:
        fault = entry.case.faults[0].fault
        if entry.case.request:
            if entry.status is SweepStatus.NOT_REACHED and entry.case.is_required:
                missed[fault.step] = None
        elif (
            entry.status is SweepStatus.NOT_REACHED
            and is_recorded_write(entry.case, coverage.recording.steps)
            and (fault.step, fault.is_at_reply) not in housekeeping
            and all(_recurs(fault.step, attempt, recorded) for attempt in entry.missed_attempts)
        ):
            missed[fault.step] = None
    return list(missed)


def _recurs(step: Step, attempt: Collection[Step], recorded: Collection[Step]) -> bool:
    """Return whether another run performed a step, possibly with another ID in its label."""
    if step in attempt:
        return True
    family = _get_family(step)
    # An ID that lacks a digit by chance is covered by the step in which the other IDs are masked.
    siblings = (other for other in recorded if other != step and _get_family(other) == family)
    if any(_is_masked_form(sibling.request, step.request) for sibling in siblings):
        return False
    return any(_get_family(other) == family and other not in recorded for other in attempt)


def _get_family(step: Step) -> tuple[str, str, str]:
    """Return a step's sender, its receiver, and the first word of its label, such as "POST"."""
    return step.sender, step.receiver, step.request.partition(" ")[0]


def _is_masked_form(masked: str, label: str) -> bool:
    """Return whether the pattern `masked` matches `label`, with no `*` spanning a separator."""
    return fnmatchcase(label, masked) and all(
        label.count(separator) == masked.count(separator) for separator in "/: "
    )


def _make_write_gap(step: Step) -> Gap:
    return Gap(
        AppGapCode.WRITE_NOT_REACHED,
        f"a fault did not reach {step.request} from {step.sender} to {step.receiver}",
        "If that label contains a random ID, put a digit in the IDs, so that they are masked. "
        "Otherwise record for longer, as with `--time-limit 10s`, or use `--driver sim`.",
    )


def _list_untested_flows(coverage: SweepCoverage) -> list[TrafficFlow]:
    return [
        flow for flow in coverage.recording.traffic.flows if flow.kind is not TrafficKind.POSITIONAL
    ]


def _is_housekeeping(flow: TrafficFlow, coverage: SweepCoverage) -> bool:
    """Return whether the idle run had as many messages as a flow, and messages of all its sizes."""
    if flow.kind is TrafficKind.BLOCKED:  # Refused attempts cannot be told apart.
        return False
    return flow.sender != CLIENTS and any(
        (other.sender, other.receiver, other.port) == (flow.sender, flow.receiver, flow.port)
        and 0 < flow.message_count <= other.message_count
        and set(flow.message_sizes) <= set(other.message_sizes)
        for other in coverage.idle.traffic.flows
    )


def _make_flow_gap(flow: TrafficFlow) -> Gap:
    if flow.kind is TrafficKind.BLOCKED:
        remedy = suggest_stub(flow.receiver, flow.port, flow.stub)
        return Gap(AppGapCode.CALL_BLOCKED, _fill_in(_FLOW_DESCRIPTIONS[flow.kind], flow), remedy)
    code = AppGapCode.TRAFFIC_NOT_INTERCEPTED
    remedy = _FLOW_REMEDIES[flow.kind]
    if flow.kind is TrafficKind.AMBIGUOUS:
        code = AppGapCode.REQUESTS_NOT_DISTINGUISHED
    description = _FLOW_DESCRIPTIONS[flow.kind] + (": {reason}" if flow.reason else "")
    return Gap(code, _fill_in(description, flow), _fill_in(remedy, flow))


def _fill_in(template: str, flow: TrafficFlow) -> str:
    return template.format(**asdict(flow), placeholder=flow.receiver.replace("-", "_"))
