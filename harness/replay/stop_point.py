"""Choose the time and the node at which a replay stops."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.interface import Verdict
from weaklink.harness.base.durations import MS, Nanos, format_time, parse_duration_flag
from weaklink.harness.base.errors import UserError
from weaklink.harness.history.history import Call, History
from weaklink.harness.results.outcomes import CheckOutcome, primary_failures

AT_ANOMALY = "anomaly"
# A crash, for example, has the time at which the controller noticed it, which is a little later.
MARGIN_WITHOUT_OPERATION = 100 * MS


class StopPoint(Struct, frozen=True):
    """Where a replay stops.

    Attributes:
        time: The time on the history's clock.
        node: The node to examine, or "" for none.
        violation: The message of the violation that is about to happen, or "".
        call: The operation that shows this violation, if there is one.
    """

    time: Nanos
    node: str = ""
    violation: str = ""
    call: Call | None = None


def choose_stop_point(
    at: str, node: str, history: History, outcomes: Mapping[str, CheckOutcome]
) -> StopPoint:
    """Interpret the options `--at` and `--node` for a saved run.

    The stop before an anomaly is at the invocation of the operation that got the wrong answer. The
    client has then chosen its request, and the node has not yet seen it.

    Args:
        at: A time such as "9.1s", or `AT_ANOMALY`.
        node: A node's name, or "" for the node of the anomaly, if any.
        history: The run's history.
        outcomes: The results of its checks.

    Raises:
        UserError: If `at` is not a time within the run, or the run has no anomaly with a time.
    """
    if at == AT_ANOMALY:
        point = _find_anomaly(history, outcomes)
        return replace(point, node=node or point.node)
    try:
        time = parse_duration_flag(at)
    except ValueError:
        raise UserError(f"--at: expected `anomaly` or a time such as 9.1s, got {at!r}") from None
    if time > history.end_time:
        raise UserError(f"--at: the history ends at {format_time(history.end_time)}")
    return StopPoint(time, node)


def _find_anomaly(history: History, outcomes: Mapping[str, CheckOutcome]) -> StopPoint:
    """Return the point before the violation that the run's summary shows first."""
    findings = [
        finding
        for name in (*primary_failures(outcomes), *outcomes)
        if outcomes[name].verdict == Verdict.INVALID
        for finding in outcomes[name].findings
    ]
    for finding in findings:
        index = finding.details.get("index")
        if call := next((call for call in history.calls if call.invoke.index == index), None):
            return StopPoint(call.invoke.time, call.served_by, finding.message, call)
        if isinstance(time := finding.details.get("time_ns"), int):
            node = str(finding.details.get("node") or "")
            return StopPoint(max(0, time - MARGIN_WITHOUT_OPERATION), node, finding.message)
    problem = "this run's violation has no time" if findings else "this run has no anomaly"
    raise UserError(f"--at anomaly: {problem}. Give a time instead, such as --at 5s")
