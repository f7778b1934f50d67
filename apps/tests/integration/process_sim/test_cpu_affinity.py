"""The pinning of a simulated run to one CPU."""

import os

import pytest

from weaklink.apps.simulation import cpu_affinity


@pytest.fixture
def affinities(monkeypatch: pytest.MonkeyPatch) -> list[set[int]]:
    """Imitate a machine with two CPUs and no other runs, and record each change of affinity."""
    changes: list[set[int]] = []
    monkeypatch.setattr(cpu_affinity, "CLAIM_ADDRESS", f"\0weaklink-test-{os.getpid()}-{{}}")
    monkeypatch.setattr(os, "sched_getaffinity", lambda pid: {0, 1})
    monkeypatch.setattr(os, "sched_setaffinity", lambda pid, cpus: changes.append(cpus))
    return changes


def test_parallel_runs_get_different_cpus_while_there_are_any(affinities: list[set[int]]) -> None:
    pin = cpu_affinity.pin_to_one_cpu
    with pin(), pin(), pin():
        first, second, third = affinities
    assert first | second == {0, 1}
    assert len(first) == len(second) == len(third) == 1


def test_affinity_is_restored_after_an_error() -> None:
    before = os.sched_getaffinity(0)
    with pytest.raises(KeyboardInterrupt), cpu_affinity.pin_to_one_cpu():
        assert len(os.sched_getaffinity(0)) == 1
        raise KeyboardInterrupt
    assert os.sched_getaffinity(0) == before
