"""Real processes that one fault kills never see each other die."""

from __future__ import annotations

from collections.abc import Generator
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import pytest
from hypothesis import Phase, given, settings, strategies as st

from tests.support.conformance.scenario import InjectActions, ScenarioStep, WaitFor
from tests.support.live.scripted_programs import run_on_program
from weaklink.harness.base.durations import MS
from weaklink.nemesis.actions import KillNode, PowerFailure

NODES = ("n1", "n2", "n3")
# Each node holds a lock for life. A child in another session waits for the locks of the peers.
WITNESS_SOURCE = """
import fcntl, threading, time
def locate_lock(name): return os.path.join(data, "..", "..", name, "lock")
own = open(locate_lock(node) + ".new", "w")
fcntl.flock(own, fcntl.LOCK_EX)
os.rename(own.name, locate_lock(node))
locks = {}
for peer in {"n1", "n2", "n3"} - {node}:
    while not os.path.exists(locate_lock(peer)):
        time.sleep(0.01)
    locks[peer] = open(locate_lock(peer))
def witness(peer):
    fcntl.flock(locks[peer], fcntl.LOCK_SH)
    os.write(1, f"{peer}\\n".encode())
if not os.fork():
    os.setsid()
    for peer in locks:
        threading.Thread(target=witness, args=[peer]).start()
    threading.Event().wait()
"""


@pytest.mark.needs("power failures (databases)")
@settings(max_examples=5, deadline=None, phases=[Phase.generate])
@given(
    st.sampled_from([KillNode, PowerFailure]),
    st.lists(st.sampled_from(NODES), min_size=2, unique=True),
)
def test_only_spared_nodes_see_the_targets_die(
    action_type: type[KillNode | PowerFailure], targets: list[str]
) -> None:
    def list_deaths_seen_by(node: str) -> list[str]:
        return sorted(Path(directory, node, "node.log").read_text().split())

    def scenario() -> Generator[ScenarioStep, Any, None]:
        results = yield InjectActions(tuple(action_type(node) for node in targets))
        assert all(result.applied for result in results)
        assert not any(list_deaths_seen_by(node) for node in targets)
        for node in set(NODES).difference(targets):
            while list_deaths_seen_by(node) != sorted(targets):
                yield WaitFor(10 * MS)

    with TemporaryDirectory() as directory:
        run_on_program(
            Path(directory), WITNESS_SOURCE, scenario, required_actions=frozenset({action_type})
        )
