"""How a built-in database declares its tasks and spellings, and how it runs and chooses them."""

from __future__ import annotations

import asyncio
from collections import Counter
from pkgutil import resolve_name
from typing import Any
from unittest.mock import Mock

import pytest

from weaklink.harness.base.options import OptionErrors
from weaklink.harness.history.op import invoke, ok
from weaklink.systems import EXTERNAL_SYSTEMS
from weaklink.systems.databases.declarations import Deployment, Requirement
from weaklink.systems.databases.etcd.options import EtcdOptions
from weaklink.systems.databases.etcd.server import EtcdSystem
from weaklink.systems.databases.spellings import Spelling, SpellingChooser, Step
from weaklink.systems.databases.tasks import Task, TaskContext

DATABASES = [name for name, path in EXTERNAL_SYSTEMS.items() if ".databases." in path]
CLUSTER = Requirement[Any]("needs a cluster", lambda deployment: deployment.nodes > 1)
WRITE = Step[str](
    "write",
    Spelling("put", "", "PUT"),
    Spelling("merge", "", "MERGE", since="2"),
    Spelling("forward", "", "FORWARD", needs=(CLUSTER,)),
    Spelling("upsert", "", "UPSERT", since={"fork": None}),
)


def make_system(*tasks: Task[Any]) -> EtcdSystem:
    system_class = type("System", (EtcdSystem,), {"tasks": tasks})
    return system_class(1, EtcdOptions(version="3.5"))


def run_tasks(*names: str) -> list[TaskContext[Any]]:
    contexts = []

    async def record(task: TaskContext[Any]) -> None:
        contexts.append(task)

    system = make_system(*(Task(name, "", record) for name in sorted(set(names))))
    for name in names:
        asyncio.run(system.run_maintenance(name, "n1", Mock()))
    return contexts


@pytest.mark.parametrize("name", DATABASES)
def test_names_are_unique_and_defaults_are_always_available(name: str) -> None:
    system = resolve_name(EXTERNAL_SYSTEMS[name])()
    counts = Counter(feature.name for feature in system.capabilities.features)
    assert set(counts.values()) == {1}
    for step in system.steps:
        (default,) = system.spellings.list_enabled(step)
        assert (default.since, default.removed_in, default.needs) == ("", "", ())


def test_attempts_are_counted_for_each_task_and_numbered_across_tasks() -> None:
    contexts = run_tasks("a", "b", "a")
    assert [(task.attempt, task.number) for task in contexts] == [(1, 1), (1, 2), (2, 3)]


def test_choices_of_a_task_do_not_depend_on_other_tasks() -> None:
    first, other, second = (task.rng.random() for task in run_tasks("a", "b", "a"))
    assert [task.rng.random() for task in run_tasks("a", "a")] == [first, second]
    assert len({first, other, second}) == 3


def test_task_is_finished_by_its_own_function() -> None:
    finished = []

    async def finish(task: TaskContext[Any]) -> None:
        finished.append(task.node)

    system = make_system(Task("drain", "", Mock(), finish), Task("scan", "", Mock()))
    for name in ("scan", "drain"):
        asyncio.run(system.finish_maintenance(name, "n1", Mock()))
    assert finished == ["n1"]


def test_unavailable_task_is_listed_with_its_conflict() -> None:
    system = make_system(
        Task("scan", "", Mock()),
        Task("hand-over", "", Mock(), needs=(CLUSTER,)),
        Task("downgrade", "", Mock(), since="3.6"),
    )
    tasks = [feature for feature in system.capabilities.features if not feature.is_spelling]
    assert [task.conflict for task in tasks] == ["", "needs a cluster", "needs version 3.6"]
    assert system.capabilities.maintenance_tasks == ("scan",)


@pytest.mark.parametrize(
    ("names", "deployment", "payloads"),
    [
        ([], {}, ["PUT"]),
        (["upsert", "merge"], {}, ["MERGE", "UPSERT"]),
        (["all"], {"nodes": 3}, ["PUT", "MERGE", "FORWARD", "UPSERT"]),
        (["all"], {"version": "1", "system": "fork"}, ["PUT"]),
    ],
)
def test_plan_enables_spellings(
    names: list[str], deployment: dict[str, Any], payloads: list[str]
) -> None:
    chooser = SpellingChooser([WRITE], names, Deployment(options=None, **deployment))
    assert [spelling.payload for spelling in chooser.list_enabled(WRITE)] == payloads


@pytest.mark.parametrize("name", ["merge", "forward", "upsert"])
def test_unavailable_spelling_is_rejected(name: str) -> None:
    with pytest.raises(OptionErrors):
        SpellingChooser([WRITE], [name], Deployment(options=None, system="fork", version="1"))


def test_choice_falls_back_to_the_first_possible_spelling_and_is_recorded() -> None:
    op = invoke("write", 1)
    choices = SpellingChooser([WRITE], ["merge"], Deployment(options=None)).start_operation(op)
    assert choices.choose(WRITE, among=WRITE.spellings[2:]).payload == "FORWARD"
    assert choices.choose(WRITE).payload == "MERGE"
    assert list(choices.record(ok(op, 1)).spellings) == ["forward", "merge"]
