"""Tell whether a lack of CPU time may explain why the nodes of a live run did not answer."""

from __future__ import annotations

from collections.abc import Mapping

from weaklink.harness.base.durations import Nanos
from weaklink.harness.generator.script import Script, ScriptRunner
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.driver import NODES_INSPECTED, CpuUse, MeasureCpuUseCommand

# A node has had no fair chance to answer if it mostly waited for a CPU, and hardly got one. One
# whose own threads spin waits as much, but it also runs.
MIN_STARVED_WAIT_SHARE = 0.5
MAX_STARVED_RUN_SHARE = 0.15
# A nearly idle node that waits for this share of the time misses heartbeats, and causes elections.
MIN_DELAYED_WAIT_SHARE = 0.1


class CpuMeter:
    """Measures for how long each node runs, and waits for a CPU, after `start`."""

    def __init__(self, runner: ScriptRunner) -> None:
        self._runner = runner
        self._started_at: Nanos = 0
        self._initial_uses: Mapping[NodeId, CpuUse] = {}

    def start(self) -> Script[None]:
        """Start the measurement, or start it over."""
        self._started_at = self._runner.now
        self._initial_uses = yield from self._ask_driver()

    def list_starved_nodes(self) -> Script[tuple[NodeId, ...]]:
        """Return the nodes that had too little CPU time to answer at all."""
        shares = yield from self._measure_shares()
        return tuple(
            node
            for node, (run, wait) in shares.items()
            if wait > MIN_STARVED_WAIT_SHARE and run <= MAX_STARVED_RUN_SHARE
        )

    def list_delayed_nodes(self) -> Script[tuple[NodeId, ...]]:
        """Return the nodes that waited for longer than they ran, and too much to be reliable."""
        shares = yield from self._measure_shares()
        return tuple(
            node for node, (run, wait) in shares.items() if wait > max(MIN_DELAYED_WAIT_SHARE, run)
        )

    def _measure_shares(self) -> Script[dict[NodeId, tuple[float, float]]]:
        """Return the shares of the time for which each node has run, and has waited."""
        uses = yield from self._ask_driver()
        elapsed = max(1, self._runner.now - self._started_at)
        shares = {}
        for node, use in uses.items():
            initial = self._initial_uses.get(node, use)
            run_time = use.run_time - initial.run_time
            wait_time = use.wait_time - initial.wait_time
            shares[node] = (run_time / elapsed, wait_time / elapsed)
        return shares

    def _ask_driver(self) -> Script[dict[NodeId, CpuUse]]:
        answer = yield from self._runner.ask_driver(MeasureCpuUseCommand(), NODES_INSPECTED)
        return dict(answer.observed)
