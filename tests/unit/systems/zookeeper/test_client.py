"""A client of the ZooKeeper-like service, answered by hand: its operations, and its session."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import pytest
from msgspec import UNSET

from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.base.errors import OUTCOMES
from weaklink.harness.contracts.state_machine import Complete, Observe, Send, SetTimer
from weaklink.harness.history.op import Op, invoke
from weaklink.systems.zookeeper.client import LIMIT, ZooKeeperClient
from weaklink.systems.zookeeper.message import (
    CODES,
    Answer,
    Check,
    Close,
    Create,
    Delete,
    Event,
    Exists,
    Found,
    GetChildren,
    GetData,
    Hello,
    Item,
    Multi,
    Notice,
    Over,
    Ping,
    Pong,
    Refused,
    Request,
    Result,
    SetData,
    Stat,
    Sync,
    Turned,
    Welcome,
)

NODES = ("n1", "n2", "n3")
SESSION = 6 * SECOND
STAT = Stat(1, 2, 1, 7, 0, 0, None, 1, 0, 10, 20)
STAT_DICT = {
    **{"czxid": 1, "mzxid": 2, "pzxid": 1, "version": 7, "cversion": 0, "aversion": 0},
    **{"ephemeralOwner": None, "dataLength": 1, "numChildren": 0, "ctime": 10, "mtime": 20},
}


class Talk:
    """A client at n2 whose operations have 1 s and whose session 6 s.

    `said` is what it has sent, with to whom, `done` what it has completed, `seen` what it has
    observed; timers fire as `wait` lets time pass.
    """

    def __init__(self, *ops: Op, syncs: bool = False, welcome: bool = True) -> None:
        self.client = ZooKeeperClient("n2", NODES, SECOND, SESSION, syncs=syncs)
        self.now: Nanos = 0
        self.said: list[tuple[str, Any]] = []
        self.done: list[Op] = []
        self.seen: list[Op] = []
        self._timers: dict[str, Nanos] = {}
        self._items = 0
        for op in ops:
            self.begin(op)
        if welcome:
            self.welcome()

    def begin(self, op: Op) -> Talk:
        return self._look(self.client.invoke(op, self.now))

    def last(self, kind: type) -> Any:
        """The last message of this kind."""
        return next(m for _, m in reversed(self.said) if type(m) is kind)

    @property
    def at(self) -> str:
        """To whom the last message went."""
        return self.said[-1][0]

    @property
    def requests(self) -> list[Any]:
        """What was asked for in the last Request of each number, in order."""
        asked = {m.seq: m.body for _, m in self.said if type(m) is Request}
        return [asked[seq] for seq in sorted(asked)]

    def welcome(self, zxid: int = 1, session: str = "0x1") -> Talk:
        """The server that was asked takes the session."""
        hello = self.last(Hello)
        self._items = 0
        return self.tell(Welcome(hello.attach, hello.session or session, zxid))

    def turn(self, why: str) -> Talk:
        return self.tell(Turned(self.last(Hello).attach, why))

    def answer(self, position: int, result: Result, seq: int | None = None) -> Talk:
        """An answer, to the last request if none is named."""
        return self.say(Answer(seq or self.last(Request).seq, position, result))

    def say(self, what: Notice, number: int | None = None) -> Talk:
        """The next item of the session's stream, or another."""
        self._items = number or self._items + 1
        return self.tell(Item("0x1", self.last(Hello).attach, self._items, what))

    def tell(self, message: Any) -> Talk:
        at = next(to for to, m in reversed(self.said) if type(m) is Hello)
        return self._look(self.client.receive(at, message, self.now))

    def wait(self, ms: int) -> Talk:
        """Let time pass."""
        end = self.now + ms * MS
        while due := [(t, name) for name, t in self._timers.items() if t <= end]:
            self.now, name = min(due, key=lambda one: (one[0], one[1] == LIMIT))
            del self._timers[name]
            self._look(self.client.timer(name, self.now))
        self.now = end
        return self

    def _look(self, effects: Iterable[Any]) -> Talk:
        for effect in effects:
            if isinstance(effect, Send):
                self.said.append((effect.to, effect.message))
            elif isinstance(effect, Complete):
                self.done.append(effect.op)
            elif isinstance(effect, Observe):
                self.seen.append(effect.op)
            elif isinstance(effect, SetTimer):
                self._timers[effect.name] = self.now + effect.delay
        return self


# --- operations turned into requests, and answers into operations


VALUE = Found([4, STAT])


def outcome(talk: Talk) -> tuple[Any, ...]:
    done = talk.done[-1]
    return done.type, done.value, done.error


def test_first_operation_opens_a_session_at_home_and_is_asked_there() -> None:
    talk = Talk(invoke("read", key=3), welcome=False)
    assert talk.said == [("n2", Hello("", 1, 6000, 0, 0, 1, ()))]
    talk.welcome()
    assert talk.said[1:] == [("n2", Request("0x1", 1, 1, 0, 0, GetData("/k3")))]


def test_read_of_a_znode_that_is_not_there_is_none() -> None:
    talk = Talk(invoke("read", key=3)).answer(9, Refused("NoNode"))
    done = talk.done[-1]
    assert outcome(talk) == ("ok", None, UNSET)
    assert (done.node, done.session, done.seq, done.position) == ("n2", "0x1", 1, 9)


def test_sync_mode_reads_after_a_sync() -> None:
    talk = Talk(invoke("read", key=3), syncs=True).answer(9, Found()).answer(9, VALUE)
    assert talk.requests == [Sync(), GetData("/k3")]
    assert outcome(talk) == ("ok", 4, UNSET)


def test_write_creates_the_znode_where_there_is_none() -> None:
    talk = Talk(invoke("write", 5, key=3)).answer(8, Refused("NoNode"))
    assert talk.requests == [SetData("/k3", 5, -1), Create("/k3", 5)]
    talk.answer(9, Found(["/k3", STAT]))
    assert outcome(talk) == ("ok", 5, UNSET) and talk.done[-1].position == 9


def test_write_that_comes_second_in_creating_sets() -> None:
    talk = Talk(invoke("write", 5, key=3)).answer(8, Refused("NoNode"))
    assert talk.answer(9, Refused("NodeExists")).requests[2] == SetData("/k3", 5, -1)


def test_write_names_the_write_before_it_and_a_read_none() -> None:
    talk = Talk(invoke("write", 5, key=3), invoke("read", key=3), invoke("write", 6, key=3))
    sent = [m for _, m in talk.said if type(m) is Request]
    assert [(m.seq, m.prev) for m in sent] == [(1, 0), (2, 0), (3, 1)]


def test_cas_sets_at_the_version_it_has_compared() -> None:
    talk = Talk(invoke("cas", (4, 5), key=3)).answer(8, VALUE)
    assert talk.requests[1] == SetData("/k3", 5, 7)
    assert outcome(talk.answer(9, Found(STAT))) == ("ok", (4, 5), UNSET)


def test_plain_cas_that_reads_another_value_says_nothing_of_the_value() -> None:
    talk = Talk(invoke("cas", (3, 5), key=3)).answer(8, VALUE)
    assert outcome(talk)[0] == "fail" and outcome(talk)[2][0] == "busy"
    assert talk.done[-1].observed is UNSET


def test_cas_after_a_sync_tells_what_it_has_observed() -> None:
    talk = Talk(invoke("cas", (3, 5), key=3), syncs=True).answer(8, Found()).answer(8, VALUE)
    assert (talk.done[-1].error, talk.done[-1].observed) == ("precondition-failed", 4)


def test_cas_that_was_overtaken_fails_with_bad_version() -> None:
    talk = Talk(invoke("cas", (4, 5), key=3)).answer(8, VALUE).answer(9, Refused("BadVersion"))
    assert outcome(talk)[::2] == ("fail", "bad-version")


@pytest.mark.parametrize(
    ("f", "value", "body", "result", "told"),
    [
        ("create", ["/a", 1, "es"], Create("/a", 1, "es"), ["/a7", STAT], ["/a7", STAT_DICT]),
        ("setData", ["/a", 1, -1], SetData("/a", 1), STAT, STAT_DICT),
        ("delete", ["/a", 3], Delete("/a", 3), None, None),
        ("exists", "/a", Exists("/a"), STAT, STAT_DICT),
        ("exists", ["/a", True], Exists("/a"), None, None),
        ("getData", "/a", GetData("/a"), [5, STAT], [5, STAT_DICT]),
        ("getChildren", "/a", GetChildren("/a"), [["b"], STAT], [["b"], STAT_DICT]),
        ("sync", None, Sync(), None, None),
        ("close", None, Close(), None, None),
        (
            "multi",
            [["check", "/a", 1], ["create", "/b", 2, ""]],
            Multi((Check("/a", 1), Create("/b", 2))),
            [None, ["/b", STAT]],
            [None, ["/b", STAT_DICT]],
        ),
    ],
)
def test_native_operation_asks_for_it_and_tells_its_answer(
    f: str, value: Any, body: Any, result: Any, told: Any
) -> None:
    talk = Talk(invoke(f, value))
    assert talk.last(Request).body == body
    assert outcome(talk.answer(9, Found(result))) == ("ok", told, UNSET)


@pytest.mark.parametrize("name", CODES)
def test_every_refusal_has_a_code_that_says_that_it_is_definite(name: str) -> None:
    talk = Talk(invoke("create", ["/a", 1])).answer(9, Refused(name))
    kind, _, error = outcome(talk)
    code = error if isinstance(error, str) else error[0]
    if name == "OutOfOrder":  # of a write before it nobody knows, so this one may come yet
        assert (kind, error) == ("info", "connection-lost")
        return
    assert kind == "fail" and OUTCOMES[code]
    assert code == CODES[name] or error == ["refused", CODES[name]]


def test_refusal_within_a_multi_says_where() -> None:
    talk = Talk(invoke("multi", [["check", "/a", 1], ["check", "/b", 1]]))
    talk.answer(9, Refused("BadVersion", 1))
    assert outcome(talk)[2] == ["bad-version", "operation 1"]


def test_write_too_large_for_any_message_is_refused_and_not_sent() -> None:
    parts = [["create", f"/{n}", "x" * 1_000_000] for n in range(9)]
    talk = Talk(invoke("multi", parts), welcome=False)
    assert (outcome(talk)[0], outcome(talk)[2][0], talk.said) == ("fail", "too-large", [])


# --- time


def test_write_of_which_nothing_is_heard_is_info_and_ends_its_session() -> None:
    talk = Talk(invoke("write", 5, key=3)).wait(1000)
    assert outcome(talk)[::2] == ("info", "timeout")
    assert (talk.done[-1].session, talk.done[-1].seq) == ("0x1", 1)
    assert [op.value for op in talk.seen] == ["opened", "closed"]
    talk.begin(invoke("read", key=3))
    assert talk.last(Hello).session == ""


def test_read_of_which_nothing_is_heard_fails() -> None:
    assert outcome(Talk(invoke("read", key=3)).wait(1000))[::2] == ("fail", "timeout")


def test_write_that_no_server_took_certainly_did_not_happen() -> None:
    talk = Talk(invoke("write", 5, key=3), welcome=False).wait(1000)
    assert outcome(talk)[0] == "fail" and outcome(talk)[2][0] == "unavailable"


def test_operation_that_names_a_node_has_a_session_there_that_never_moves() -> None:
    talk = Talk(invoke("read", key=3, node="n1"), welcome=False).wait(999)
    assert {to for to, _ in talk.said} == {"n1"} and len(talk.said) > 2
    talk.begin(invoke("read", key=3))
    assert talk.at == "n2"


def test_each_operation_has_its_own_time() -> None:
    talk = Talk(invoke("read", 1, key=1)).wait(200).begin(invoke("read", 2, key=2))
    talk.wait(799)
    assert talk.done == []
    talk.wait(1)
    assert [op.key for op in talk.done] == [1]
    talk.wait(200)
    assert [op.key for op in talk.done] == [1, 2]


def test_cas_from_nothing_creates() -> None:
    talk = Talk(invoke("cas", (None, 5), key=3)).answer(8, Refused("NoNode"))
    assert talk.requests[1] == Create("/k3", 5)
    talk.answer(9, Refused("NodeExists"))
    assert outcome(talk)[::2] == ("fail", "node-exists")


def test_completions_carry_the_operation_that_was_invoked() -> None:
    ops = [invoke("read", process=p, key=p) for p in (4, 5)]
    talk = Talk(*ops).answer(9, VALUE, 1).answer(9, Refused("NoNode"), 2)
    assert [(op.process, op.key, op.value) for op in talk.done] == [(4, 4, 4), (5, 5, None)]
    assert all(isinstance(op, Op) for op in talk.done)


# --- a session: pipelined, kept alive, moved, and lost


READ, WRITE = invoke("read", key=3), invoke("write", 5, key=3)
WATCHED = invoke("getData", ["/a", True])


def watch_lines(talk: Talk) -> list[object]:
    return [op.value for op in talk.seen if op.f == "watch"]


# --- the stream


def test_answers_are_taken_in_the_order_in_which_they_were_said() -> None:
    talk = Talk(READ, READ)
    talk.say(Answer(2, 9, Found([6, STAT])), number=2)
    assert talk.done == []
    talk.say(Answer(1, 8, VALUE), number=1)
    assert [(op.value, op.position) for op in talk.done] == [(4, 8), (6, 9)]


def test_item_that_comes_twice_is_taken_once() -> None:
    talk = Talk(WATCHED).answer(8, VALUE)
    for _ in range(2):
        talk.say(Event("changed", "/a", 9), number=2)
    assert watch_lines(talk) == [["changed", "/a"]]


def test_what_an_earlier_attach_says_late_is_not_taken() -> None:
    talk = Talk(READ)
    late = talk.last(Hello).attach
    talk.wait(600)  # asked again, then elsewhere
    assert talk.last(Hello).attach > late
    talk.welcome()
    assert talk.client.receive("n2", Turned(late, "expired"), talk.now) == []


def test_what_an_earlier_attach_said_too_early_is_forgotten() -> None:
    talk = Talk(READ, READ)
    talk.say(Answer(2, 9, Found([6, STAT])), number=2)
    talk.turn("moved").welcome().say(Answer(1, 8, VALUE))
    assert [op.value for op in talk.done] == [4]


# --- what is kept over a move


def test_unanswered_request_is_asked_again_and_then_of_the_next_server() -> None:
    talk = Talk(WRITE).wait(249)
    assert len([m for _, m in talk.said if type(m) is Request]) == 1
    talk.wait(1)
    asked = [m for _, m in talk.said if type(m) is Request]
    assert len(asked) == 2 and asked[0] == asked[1]
    talk.wait(250)
    assert talk.said[-1] == ("n3", Hello("0x1", 2, 6000, 0, 1, 1, ()))
    talk.welcome(zxid=7)
    again = talk.last(Request)
    assert talk.at == "n3" and (again.attach, again.seq, again.body) == (2, 1, asked[0].body)


def test_session_asks_no_server_for_less_than_it_has_seen() -> None:
    talk = Talk(READ).answer(9, VALUE).begin(WRITE).wait(600)
    assert (talk.last(Hello).seen, talk.last(Hello).floor) == (9, 9)


def test_session_stays_with_the_server_it_moved_to() -> None:
    talk = Talk(WRITE).wait(600).welcome().answer(9, Found(STAT)).begin(READ)
    assert talk.at == "n3"


def test_watches_that_have_not_fired_go_along() -> None:
    talk = Talk(WATCHED, invoke("exists", ["/b", True]), invoke("getChildren", ["/c", True]))
    talk.answer(8, VALUE, 1).answer(8, Found(), 2).answer(8, Found([[], STAT]), 3)
    talk.say(Event("changed", "/a", 9))
    talk.begin(READ).wait(600)
    assert talk.last(Hello).watches == (("exist", "/b"), ("child", "/c"))
    assert talk.last(Hello).seen == 9


def test_watch_of_a_query_that_was_refused_is_none() -> None:
    talk = Talk(WATCHED).answer(8, Refused("NoNode")).begin(READ).wait(600)
    assert talk.last(Hello).watches == ()


def test_read_before_an_open_write_is_given_up_when_the_session_moves() -> None:
    talk = Talk(READ, WRITE, READ).wait(600)
    lost = [(op.f, op.type, op.error) for op in talk.done]
    assert lost == [("read", "fail", "connection-lost")]
    talk.welcome()
    sent = [m.seq for to, m in talk.said if type(m) is Request and to == "n3"]
    assert sent == [1, 2, 3]  # the numbers have no gap


def test_read_before_an_open_write_is_given_up_when_its_server_begins_anew() -> None:
    talk = Talk(READ, WRITE, READ).turn("moved")
    assert talk.at == "n2"
    assert [(op.f, op.error) for op in talk.done] == [("read", "connection-lost")]


# --- servers that do not take it


def test_server_that_is_behind_sends_the_session_on() -> None:
    talk = Talk(READ, welcome=False).turn("behind")
    assert talk.at == "n3"
    assert talk.turn("behind").at == "n1"
    before = len(talk.said)
    talk.turn("behind")  # all were: a little later again
    assert len(talk.said) == before
    assert talk.wait(300).last(Hello).attach == 4


def test_server_that_has_the_session_no_longer_is_asked_for_it_again() -> None:
    talk = Talk(READ).turn("moved")
    assert talk.said[-1] == ("n2", Hello("0x1", 2, 6000, 0, 1, 1, ()))


def test_expired_session_ends_what_is_open_in_it() -> None:
    talk = Talk(READ, WRITE).turn("expired")
    assert [(op.f, op.type, op.error) for op in talk.done] == [
        ("read", "fail", "session-expired"),
        ("write", "info", "session-expired"),
    ]
    assert [op.value for op in talk.seen] == ["opened", "expired"]


def test_end_of_the_session_is_heard_in_its_stream() -> None:
    talk = Talk(READ).answer(8, VALUE).say(Over(9))
    line = talk.seen[-1]
    assert (line.f, line.value, line.session, line.position) == ("session", "expired", "0x1", 9)
    talk.begin(READ)
    assert talk.last(Hello).session == ""


def test_write_behind_one_that_was_lost_ends_the_session() -> None:
    talk = Talk(WRITE, WRITE).answer(9, Refused("OutOfOrder"), 1)
    assert [(op.type, op.error) for op in talk.done] == [("info", "connection-lost")] * 2
    assert talk.seen[-1].value == "closed"


def test_closed_session_ends_what_was_asked_behind_the_close() -> None:
    talk = Talk(invoke("close"), READ).answer(9, Found(), 1)
    assert [(op.f, op.type) for op in talk.done] == [("close", "ok"), ("read", "fail")]
    assert talk.seen[-1].value == "closed"


# --- keeping it alive


def test_idle_session_pings_at_a_third_of_its_timeout() -> None:
    talk = Talk(READ).answer(8, VALUE).wait(1999)
    assert not any(type(m) is Ping for _, m in talk.said)
    talk.wait(251)
    assert talk.said[-1] == ("n2", Ping("0x1", 1, 1))


def test_idle_session_whose_pings_are_answered_stays() -> None:
    talk = Talk(READ).answer(8, VALUE)
    for _ in range(10):
        talk.wait(1000).tell(Pong("0x1", 1))
    assert {to for to, _ in talk.said} == {"n2"}
    assert sum(type(m) is Ping for _, m in talk.said) >= 3


def test_client_that_wants_nothing_has_no_session_and_says_nothing() -> None:
    talk = Talk(invoke("close")).answer(9, Found())
    said = len(talk.said)
    assert len(talk.wait(20_000).said) == said


def test_idle_session_whose_pings_nobody_answers_moves_before_it_can_expire() -> None:
    talk = Talk(READ).answer(8, VALUE).wait(4000)
    assert talk.at != "n2" and type(talk.said[-1][1]) is Hello
