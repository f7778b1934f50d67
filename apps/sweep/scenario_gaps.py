"""Find the requests of a scenario that a sweep cannot check. See apps/docs/reference/sweep.md."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence

from msgspec.structs import replace

from weaklink.apps.codes import AppGapCode
from weaklink.apps.intercept.steps import EMPTY_REPLY_SUFFIX, Step, StepKind
from weaklink.apps.sweep.commit_gaps import find_commit_gaps
from weaklink.apps.sweep.databases import is_proxy
from weaklink.apps.sweep.effects.checker import find_store_gaps
from weaklink.apps.sweep.model import ScenarioModel
from weaklink.apps.sweep.session_spec import RequestId, RequestObservation
from weaklink.checker.proof.gaps import Gap
from weaklink.harness.base.exit_codes import EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.results.run_result import RunResult

_COMPARED_PROTOCOLS = ("postgres", "mysql", "mongodb")  # Redis is compared only on request.


def find_scenario_gaps(
    model: ScenarioModel,
    run: RunResult,
    services: Mapping[str, Sequence[str]],
    ignored: Collection[str],
    *,
    has_checks: bool,
) -> list[Gap]:
    """Return the gaps of the requests that have been recorded and selected.

    Args:
        model: What the sweep has learned.
        run: The run that recorded the scenario.
        services: The nodes of each service.
        ignored: The services that the user has excluded from the comparison.
        has_checks: Whether written checks examine data, so that no verdict needs the effects.
    """
    stores = model.recording.stores
    unreadable_servers = {name for name, _ in stores.failed if name not in stores.programs}
    known = {*ignored, *stores.observed, *unreadable_servers}
    known |= {name for name, nodes in services.items() if not known.isdisjoint(nodes)}

    gaps = list(_find_unswept_requests(model, run, has_checks=has_checks))
    for name in model.targets:
        samples = model.samples[name]
        gaps += find_commit_gaps(samples, model.recording)
        if name in model.probes:  # Only a first request has the syncs that create a WAL.
            gaps += find_commit_gaps(model.probes[name], model.recording)
        gaps += _find_irregular_writes(model, name)
        gaps += find_store_gaps(stores, samples[0])
        gaps += _find_unknown_databases(samples[0], known)
    if not has_checks:
        gaps += _find_uncompared_requests(model, ignored)
    return list(dict.fromkeys(gaps))


def _find_unswept_requests(
    model: ScenarioModel, run: RunResult, *, has_checks: bool
) -> Iterator[Gap]:
    recording = model.recording
    # Checks have nothing to examine if no operation works alone, as when none uses HTTP/1.
    is_empty = run.exit_code == EXIT_UNKNOWN and recording.failures and not recording.facts.scripts
    if run.exit_code != EXIT_OK and not is_empty:
        message = f"single requests did not pass without faults: {run.summary}"
        yield Gap(AppGapCode.REQUEST_NOT_SWEPT, message, f"To investigate: {run.reproduce}")
    if not has_checks:
        for script, failure in recording.failures.items():
            message = f"the effects of `{script}` were not compared: {failure}"
            yield Gap(
                AppGapCode.REQUEST_NOT_SWEPT, message, "Make it work alone, or add a property."
            )
    for name, reason in model.unswept.items():
        yield Gap(
            AppGapCode.REQUEST_NOT_SWEPT,
            f"{model.titles[name]} could not be repeated without a fault: {reason}",
            "Use a test that sends the same requests each time. A recording of clicks needs "
            "sessions that survive a restart, and tokens that outlast the sweep.",
        )


def _list_writes(model: ScenarioModel, sample: RequestObservation) -> set[Step]:
    return {
        event.step
        for event in model.list_caused(sample)
        if event.kind is StepKind.WRITE and not event.step.request.endswith(EMPTY_REPLY_SUFFIX)
    }


def _find_irregular_writes(model: ScenarioModel, name: RequestId) -> Iterator[Gap]:
    """Yield a gap if each reference run has a write that no other has, so that it gets no case."""
    runs = [_list_writes(model, sample) for sample in model.samples[name]]
    counts = Counter(step for steps in runs for step in steps)
    unique = [sorted(step for step in steps if counts[step] == 1) for steps in runs]
    if len(runs) > 1 and all(unique):
        yield Gap(
            AppGapCode.WRITE_NOT_REACHED,
            f"{name.label} has a write with a new label each time: {unique[0][0].request}",
            "If that label contains a random ID, put a digit in the IDs to have them masked.",
        )


def _find_unknown_databases(sample: RequestObservation, known: Collection[str]) -> Iterator[Gap]:
    for protocol in _COMPARED_PROTOCOLS:
        events = [event for event in sample.steps if event.protocol == protocol]
        written = {event.step.receiver for event in events if event.kind is StepKind.WRITE}
        for name in sorted(written):
            if name not in known and not is_proxy(name, events):
                yield Gap(
                    AppGapCode.STORE_NOT_OBSERVED,
                    f"{name} answers {protocol} requests, but its data was not compared",
                    f"In the plan's `services`, give a container `protocol: {protocol}` and its "
                    f"`port`, or a program its `url`. Or pass `--ignore '{name}.*'`.",
                )


def _find_uncompared_requests(model: ScenarioModel, ignored: Collection[str]) -> Iterator[Gap]:
    uncompared = [name for name in model.targets if not model.list_compared_tables(name)]
    writers = [name for name in uncompared if _has_commit_points(model, name, ignored)]
    for name in writers:
        title = model.titles[name]
        changed = {change.key for sample in model.samples[name] for change in sample.effects}
        if changed - set(model.recording.facts.busy_tables):
            yield Gap(
                AppGapCode.EFFECTS_MASKED,
                f"all that {title} changes varies without a fault, and was not compared",
                "If its effects take long, raise the plan's `settle`. Otherwise add a property.",
            )
        else:
            write = min(_list_writes(model, model.samples[name][0]))
            gap = _make_unobserved_gap(title)
            remedy = (
                f"{gap.remedy} If its `{write.request}` to {write.receiver} has nothing to change, "
                "accept this gap."
            )
            yield replace(gap, remedy=remedy)
    if uncompared and uncompared == model.targets and not writers:
        yield _make_unobserved_gap("the scenario")


def _has_commit_points(model: ScenarioModel, name: RequestId, ignored: Collection[str]) -> bool:
    """Return whether a request's writes end anywhere. A proxy's POST may lead only to reads."""
    if model.cannot_write(name):
        return False
    sample = model.samples[name][0]
    forwarders = {event.step.sender for event in model.list_caused(sample)}
    receivers = {step.receiver for step in _list_writes(model, sample)}
    return bool(receivers - forwarders - set(ignored))


def _make_unobserved_gap(subject: str) -> Gap:
    return Gap(
        AppGapCode.NO_OBSERVED_EFFECTS,
        f"{subject} changes nothing that is observed, so only its replies were checked",
        "Name its Redis keys in the plan's `observe`, replace the service that it calls with a "
        "stub, or add a property.",
    )
