"""Tests of the rules by which a removal counts as confirmed, and a task is finished."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from itertools import product
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from weaklink.harness.drivers.live.programs import cluster_admin
from weaklink.harness.history.op import invoke
from weaklink.harness.interfaces.external_protocols import ClusterContext
from weaklink.harness.interfaces.external_settings import ExternalCapabilities
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.nemesis.actions import MAINTENANCE, REMOVE_NODE, ClusterView
from weaklink.systems.databases.rabbitmq.server import RabbitMQSystem


class ScriptedMembers(ExternalSystem):
    """Each store gives a fixed answer about the members, or raises an exception for None."""

    supports = frozenset()
    launch: Any = None
    open_client: Any = None

    def __init__(self, answers: tuple[bool | None, ...]) -> None:
        self.set_node_kinds({"gateway": 2, "store": len(answers) + 1})
        self.answers = dict(zip(self.services["store"][1:], answers, strict=True))
        self.removals: list[str] = []

    async def is_member(self, node: str, cluster: ClusterContext) -> bool:
        answer = self.answers[cluster.contact]
        if answer is None:
            raise ConnectionError
        return answer

    async def remove_member(self, node: str, cluster: ClusterContext) -> None:
        self.removals.append(node)


@pytest.fixture(autouse=True)
def expire_deadlines_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    clock = Mock(monotonic=Mock(side_effect=range(0, 10**9, 1000)))
    monkeypatch.setattr(cluster_admin, "time", clock)


def make_administrator(
    system: ScriptedMembers, *stopped: str
) -> cluster_admin.ClusterAdministrator:
    members: Any = dict.fromkeys((*system.nodes, *system.managers), Mock(is_active=lambda: True))
    members.update(dict.fromkeys(stopped, Mock(process=None, is_active=lambda: False)))
    view = ClusterView(system.nodes, system.managers, frozenset(members), frozenset(), {})
    return cluster_admin.ClusterAdministrator(
        system, members, Mock(), Mock(), Mock(), lambda: view, Mock(), Mock()
    )


def remove_nodes(system: ScriptedMembers, *nodes: str) -> list[str]:
    administrator = make_administrator(system)
    return [asyncio.run(administrator.perform(invoke(REMOVE_NODE, node))).type for node in nodes]


def test_removal_needs_three_of_the_four_other_members() -> None:
    for answers in product((True, False, None), repeat=4):
        expected = "ok" if answers.count(False) >= 3 else "info"
        assert remove_nodes(ScriptedMembers(answers), "store1") == [expected], answers


@pytest.mark.parametrize(("removes_itself", "outcome"), [(True, "fail"), (False, "ok")])
def test_stopped_node_is_not_asked_to_leave(removes_itself: bool, outcome: str) -> None:
    system = ScriptedMembers((False,) * 4)
    system.capabilities = ExternalCapabilities(members_remove_themselves=removes_itself)
    administrator = make_administrator(system, "store1")
    assert asyncio.run(administrator.perform(invoke(REMOVE_NODE, "store1"))).type == outcome
    assert administrator.is_full_member("store1") == removes_itself


def test_later_timeout_does_not_hide_a_refusal(monkeypatch: pytest.MonkeyPatch) -> None:
    system = ScriptedMembers((True,) * 4)
    errors = [OSError("refused"), TimeoutError()]
    monkeypatch.setattr(system, "remove_member", AsyncMock(side_effect=errors))
    administrator = make_administrator(system)
    for _ in errors:
        asyncio.run(administrator.perform(invoke(REMOVE_NODE, "store1")))
    (gap,) = administrator.find_gaps()
    assert "refused" in gap.message and "TimeoutError" in gap.message


def test_unconfirmed_removal_blocks_the_next() -> None:
    system = ScriptedMembers((True,) * 4)
    assert remove_nodes(system, "store1", "store2") == ["info", "fail"]
    assert system.removals == ["store1"]


@pytest.mark.parametrize(("drain", "outcome"), [("", "ok"), (TimeoutError, "info")])
def test_drained_broker_is_revived_despite_failures(
    drain: object, outcome: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cluster_admin, "RETRY_DELAY_S", 0)
    system = RabbitMQSystem()
    members: Any = dict.fromkeys(system.nodes, Mock())
    view = ClusterView(system.nodes, (), frozenset(members), frozenset(), {})
    launcher = Mock(run_command=AsyncMock(side_effect=[drain, OSError, OSError, ""]))
    failures = Mock(catch=lambda method, node: suppress(OSError))
    background: list[Any] = []
    administrator = cluster_admin.ClusterAdministrator(
        system, members, Mock(), launcher, Mock(), lambda: view, failures, background.append
    )
    completion = asyncio.run(administrator.perform(invoke(MAINTENANCE, "n1", key="drain")))
    assert completion.type == outcome
    asyncio.run(background.pop())
    commands = [call.args[1][-1] for call in launcher.run_command.call_args_list]
    assert commands == ["drain", "revive", "revive", "revive"]
