"""A snapshot that reuses an earlier one still shows every change."""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest

from weaklink.harness.drivers.sim.introspection import diff_fields, snapshot_fields


def replace_with_equal_list(machine: Any) -> None:
    machine.log = list(machine.log)


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        (lambda machine: None, {}),
        (lambda machine: setattr(machine.peer, "term", 2), {"peer.term": (1, 2)}),
        (lambda machine: setattr(machine.peer, "vote", "n1"), {"peer.vote": (None, "n1")}),
        (lambda machine: machine.log.append("b"), {"log": (1, 2)}),
        (lambda machine: machine.locks.update(x=7), {"locks[x]": (None, 7)}),
        (lambda machine: machine.owners.clear(), {"owners[x]": (7, None)}),
        (
            lambda machine: machine.owners.update(y=machine.owners.pop("x")),
            {"owners[x]": (7, None), "owners[y]": (None, 7)},
        ),
        (
            lambda machine: machine.votes.symmetric_difference_update({"n1", "n2"}),
            {"votes": ({"n1"}, {"n2"})},
        ),
    ],
)
@pytest.mark.parametrize("prepare", [lambda machine: None, replace_with_equal_list])
def test_change_is_found(
    prepare: Callable[[Any], None], change: Callable[[Any], None], expected: dict[str, Any]
) -> None:
    peer = SimpleNamespace(term=1)
    machine = SimpleNamespace(peer=peer, log=["a"], locks={}, owners={"x": 7}, votes={"n1"})
    first = snapshot_fields(machine, {})
    prepare(machine)
    before = snapshot_fields(machine, first)
    change(machine)
    assert diff_fields(before, snapshot_fields(machine, before), now=0) == expected
