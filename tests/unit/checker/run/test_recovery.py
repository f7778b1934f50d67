"""Whether all that had worked works again after the faults, and who is never blamed for it."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from tests.support.builders.histories import fault, merged
from weaklink.checker.base.budget import Unlimited
from weaklink.checker.run.availability import Availability
from weaklink.checker.run.recovery import Clients

NODES = ("n1", "n2", "n3")
DOWN, UP, END = 3000, 4000, 15_000  # ms: n2 is killed, is up again, and all is over
LATER = "though the last fault was over at 4 s"
Says = Callable[[int, str, str], Any]  # at a time, a node, an f: None for an ok, else an error


def cause(
    says: Says, *more: list[Any], end: int = END, step: int = 100, leader: str = ""
) -> str | None:
    """What is wrong with a run in which the client at each node asks for each f in turn."""
    rows: list[list[Any]] = [
        fault(DOWN - 1, "kill", fault="kill", state="installed", targets=["n2"]),
        fault(UP - 1, "start", fault="kill", state="healed"),
        *more,
    ]
    for process, node in enumerate(NODES):
        for turn, at in enumerate(range(0, end, step)):
            f = ("read", "write", "cas", "take")[turn % 4]
            out = "unavailable" if node == "n2" and DOWN <= at < UP else says(at, node, f)
            done = "ok" if out is None else "info" if out == "timeout" else "fail"
            known = {"node": leader or node} if out is None else {"error": out}
            rows.append([(at, process, "invoke", f, 1), (at + 9, process, done, f, 1, known)])
    return Availability(clients=Clients(NODES, 3)).check(merged(*rows), Unlimited()).cause


def test_system_that_works_again_is_available() -> None:
    assert cause(lambda at, node, f: None) is None


@pytest.mark.parametrize("error", ["timeout", ["status-403", "read only"]])
def test_writes_that_are_refused_for_ever_are_told(error: Any) -> None:
    told = cause(lambda at, node, f: error if f == "write" and at > DOWN else None)
    assert told == f"no write was answered ok after 2.909 s, {LATER}"


@pytest.mark.parametrize("leader", ["", "n1"])  # to whom each node may send its clients on
def test_node_that_never_answers_again_is_told(leader: str) -> None:
    def deaf(at: int, node: str, f: str) -> Any:
        return "timeout" if node == "n2" and at > DOWN else None

    told = cause(deaf, leader=leader)
    assert told == f"clients at n2 got no answer after 2.909 s, {LATER}"


def test_node_is_not_blamed_for_what_its_clients_never_asked_it() -> None:
    def gives_up(at: int, node: str, f: str) -> Any:
        return ["not-asked", "it does not hold the lock"] if node == "n2" and at > DOWN else None

    assert cause(gives_up) is None


def test_node_that_refuses_writes_since_its_restart_is_told() -> None:
    def read_only(at: int, node: str, f: str) -> Any:
        return ["status-403"] if (node, f) == ("n2", "write") and at > DOWN else None

    assert cause(read_only) == f"clients at n2 got no write done after 2.909 s, {LATER}"


def test_node_that_leads_no_more_is_not_to_blame() -> None:
    """Where only the leader serves, one node serves at a time, also where it changes early."""

    def leads(at: int) -> str:
        return "n1" if at < 1000 else "n2" if at < DOWN else "n3"

    assert cause(lambda at, node, f: None if node == leads(at) else ["status-421"]) is None
    writes = [cause(lambda at, node, f: (f == "write" and node != leads(at)) or None)]
    assert writes == [None]


def test_refusals_that_a_working_system_may_give_are_answers() -> None:
    mismatch = ["status-409", "it is another value"]
    assert cause(lambda at, node, f: mismatch if f == "cas" and at > DOWN else None) is None
    held = "timeout"
    assert cause(lambda at, node, f: held if f == "take" and at > DOWN else None) is None
    there = ["present"]
    assert cause(lambda at, node, f: there if f == "write" and at > DOWN else None) is None


def test_what_had_little_time_or_few_attempts_after_the_last_fault_is_not_judged() -> None:
    def deaf(at: int, node: str, f: str) -> Any:
        return "timeout" if node == "n2" and at > DOWN else None

    assert cause(deaf, end=9000) is None
    assert cause(deaf, step=1400) is None
    again = fault(9999, "kill", fault="kill", state="installed", targets=["n1"])
    assert cause(deaf, again, fault(11_000, "start", fault="kill", state="healed")) is None


def test_node_that_is_no_member_any_more_need_not_answer() -> None:
    out = fault(500, "shrink", fault="member", state="installed", proof={"removed": 1})
    kept = fault(600, "grow", fault="member", state="healed")
    assert cause(lambda at, node, f: (node == "n2" and at > DOWN) or None, out, kept) is None
