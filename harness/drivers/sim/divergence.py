"""Find where the replicas of a simulated run first had different states.

Replicas apply their log at different times, so their states are compared at equal log positions:
two replicas have diverged if they report different states after the same entry.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

import msgspec

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.formatting import flatten_state
from weaklink.harness.history.node_state import NodeId, NodeState
from weaklink.harness.interfaces.state_machine import NodeStateMachine, replica_group
from weaklink.harness.recording.recorded_steps import ValueFormatter

MAX_DIFFERENCES = 3
MAX_CONTENT_BYTES = 100_000  # A replay keeps thousands of samples.


class StateSample(NamedTuple):
    """A replica's state at one time.

    `content` is the state as JSON, or b"" if it is too large. `step` is the index of the traced
    step that produced it.
    """

    time: Nanos
    node: NodeId
    group: tuple[str, str]
    position: int
    digest: str
    content: bytes
    step: int | None = None

    @property
    def state(self) -> tuple[object, ...]:
        """A value that is equal for replicas that agree."""
        return self.group, self.position, self.digest


def sample_replica(time: Nanos, node: NodeId, machine: NodeStateMachine) -> StateSample | None:
    """Summarize a running node's state, if it reports one.

    Dumping a whole log is slow, so a bundled node has a method that returns only its position.
    """
    if hasattr(machine, "get_log_position") and hasattr(machine, "dump_without_log"):
        sample = make_sample(time, node, machine.dump_without_log())
        return sample._replace(position=machine.get_log_position())
    state = machine.dump()
    return make_sample(time, node, state) if state else None


def make_sample(time: Nanos, node: NodeId, state: NodeState) -> StateSample:
    """Summarize a node's state. Its position is the `index` of its last entry, or their count."""
    last = state.log[-1] if state.log else None
    index = last.get("index") if isinstance(last, dict) else None
    position = index if type(index) is int else len(state.log)
    content = msgspec.json.encode(
        msgspec.to_builtins(state.state, str_keys=True, order="deterministic")
    )
    if len(content) > MAX_CONTENT_BYTES:
        content = b""
    return StateSample(time, node, replica_group(node, state), position, state.digest, content)


def describe_conflict(left: StateSample, right: StateSample, formatter: ValueFormatter) -> str:
    """Name the first keys at which two states differ, or return "" if they were too large."""
    if not (left.content and right.content):
        return ""
    left_state = flatten_state(formatter.redact(msgspec.json.decode(left.content)))
    right_state = flatten_state(formatter.redact(msgspec.json.decode(right.content)))

    differences: list[str] = []
    for key in left_state | right_state:
        left_value = left_state.get(key, "absent")
        right_value = right_state.get(key, "absent")
        if left_value == right_value or len(differences) >= MAX_DIFFERENCES:
            continue
        left_text = formatter.format(left_value, 60)
        right_text = formatter.format(right_value, 60)
        if left_text == right_text:  # The difference is in a part that was shortened.
            differences.append(f"key {key} differs")
        else:
            differences.append(
                f"key {key} is {left_text} on {left.node} and {right_text} on {right.node}"
            )
    return "; ".join(differences)


class ConflictFinder:
    """Finds two samples in which replicas differ after the same entry.

    Replicas without a log have no position, and are not compared.
    """

    def __init__(self) -> None:
        self._seen: dict[tuple[object, int], dict[tuple[NodeId, str], StateSample]] = {}

    def add(self, samples: Iterable[StateSample]) -> tuple[StateSample, StateSample] | None:
        """Take more samples in time order, and return the first conflict, earlier sample first."""
        for sample in samples:
            if sample.position:
                earlier = self._seen.setdefault((sample.group, sample.position), {})
                for other in earlier.values():
                    if other.node != sample.node and other.digest != sample.digest:
                        return other, sample
                earlier.setdefault((sample.node, sample.digest), sample)
        return None


def find_first_conflict(samples: Iterable[StateSample]) -> tuple[StateSample, StateSample] | None:
    """Return the first conflict among all of a run's samples; see `ConflictFinder`."""
    return ConflictFinder().add(samples)


def find_departure(
    samples: Sequence[StateSample], conflict: tuple[StateSample, StateSample]
) -> StateSample:
    """Return the sample with which a replica in `conflict` left the states that others share.

    This may precede the conflict. For example, a replica that restores a damaged snapshot has no
    peer at that position, and is found to differ only when it has caught up. Unless exactly one
    of the two replicas is alone with its state, the result is the later sample of `conflict`.
    """
    holders: dict[tuple[object, ...], set[NodeId]] = {}
    for sample in samples:
        holders.setdefault(sample.state, set()).add(sample.node)
    departures = []
    for last in conflict:
        own = [
            sample for sample in samples if sample.node == last.node and sample.time <= last.time
        ]
        departure = None
        for sample in reversed(own):
            if len(holders[sample.state]) > 1:
                break
            if sample.step is not None:
                departure = sample
        if departure:
            departures.append(departure)
    return departures[0] if len(departures) == 1 else conflict[1]
