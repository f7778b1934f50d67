"""Load what a run recorded about its nodes."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from weaklink.harness.analysis.ledger import get_ledger
from weaklink.harness.base.errors import UserError
from weaklink.harness.history.history import History
from weaklink.harness.recording.recording import Recording, load_recording
from weaklink.harness.report.recorded_roles import find_shown_periods
from weaklink.harness.results.node_logs import LogLine, read_all_logs, separate_stack_dumps
from weaklink.nemesis.recorded.node_periods import NodePeriod


class RunRecords(Struct, frozen=True):
    """What a run recorded. `logs` has the lines of all nodes, in time order."""

    history: History
    periods: Mapping[str, Sequence[NodePeriod]]
    logs: Sequence[LogLine]
    stack_dumps: Sequence[Sequence[LogLine]]
    recording: Recording


def load_run_records(run_dir: Path, history: History) -> RunRecords:
    """Read a run's logs and recording, as far as it has them and they are readable."""
    logs, dumps = separate_stack_dumps(read_all_logs(run_dir))
    recording = Recording()
    with suppress(UserError):  # The run's page says that the file is damaged.
        recording = load_recording(run_dir) or recording
    nodes = {*history.node_states, *(line.node for line in logs)}
    nodes.update(request.node for request in get_ledger(history).requests if request.node)
    return RunRecords(
        history, find_shown_periods(history, recording, nodes), logs, dumps, recording
    )
