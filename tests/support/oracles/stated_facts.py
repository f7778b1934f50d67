"""Compare what a proof's notes claim with the whole history.

The oracles of the proofs take a note as a premise, such as that no client had tried to take an
item. Unlike them, this module sees the operations that are not drawn, and the nodes' logs.
It does not check a replay that follows the wrong sequence numbers of an earlier violation.
"""

from __future__ import annotations

import json
import posixpath
import re
from collections.abc import Callable, Iterator
from typing import Any

from tests.support.oracles.drawn_coordination import (
    ZXID,
    AnomalyDrawing,
    DrawnItem,
    DrawnLogEntry,
    parse_zxid,
)
from tests.support.oracles.zookeeper_order import INFORMATIVE_ERRORS, TreeOracleModel, ZkOracleOp
from weaklink.harness.history.history import Call, History


def find_false_notes(drawing: AnomalyDrawing, history: History) -> list[str]:
    """Return the notes and the drawn log entries that the history contradicts."""
    facts = _HistoryFacts(drawing, history)
    claims: dict[str, Callable[..., bool]] = {
        r"Between (\w) and (\w), nothing in the log (\w+) (\S+)\.$": facts.keeps_existence,
        r"(?:Before|Between (\w) and) (\w), .* created a child of (\S+)\.$": facts.shows_creations,
        rf"replay of the log ([\w ]+) zxid {ZXID}, (/\S*) (.*)\.$": facts.has_state,
        r"No request but (\w) tried to write that value": facts.is_only_writer,
        r"After the entries before it, this one must fail": facts.changes_nothing,
        r"has no entry for (\w)\. It has one for (\w)": facts.logs_only_second,
        r"set no other watch on (\S+) between (\w) and": facts.has_no_later_watch,
        r"had set no watch for this change of (\S+)\.": facts.has_no_watch,
        rf"when (\S+) changes.* at zxid {ZXID}\. (\w), ": facts.has_no_event,
        r"(\w) is the earliest watch .* this change of (\S+) after": facts.has_no_cause,
        r"No client tried to (?:write configuration|put) (\d+)": facts.is_never_sent,
        r"No increment returned (\d+)": facts.is_never_produced,
        r"had tried to take item (\d+) when (\w) finished": facts.is_untaken,
        r"Participant (\d+) never asked": facts.never_enters,
        r"(\w) is the first entry of": facts.is_first_entry,
        r"client of (\w) had not begun to release the lock when (\w) ": facts.is_unreleased,
    }
    false_entries = [entry.text for entry in drawing.log if not facts.has_log_entry(entry)]
    return false_entries + [
        note
        for note in drawing.notes
        for pattern, is_true in claims.items()
        if (match := re.search(pattern, note)) and not is_true(*match.groups())
    ]


class _HistoryFacts:
    def __init__(self, drawing: AnomalyDrawing, history: History) -> None:
        self._drawing = drawing
        self._ops = {op.name: op for op in drawing.ops}
        self._history = history
        self._log: list[Any] = [
            entry for state in history.node_states.values() for entry in state.log
        ]

    def _list_calls(self, *names: str) -> list[Call]:
        key = self._drawing.ops[0].key
        calls = self._history.calls
        return [call for call in calls if call.invoke.f in names and call.invoke.key == key]

    def has_log_entry(self, drawn: DrawnLogEntry) -> bool:
        log: list[Any] = self._history.node_states[drawn.node].log if drawn.node else self._log
        if "(the last entry)" in drawn.text and any(entry["index"] > drawn.index for entry in log):
            return False
        expected = (drawn.index, drawn.zxid, drawn.text.split()[0].rstrip(","))
        return any((entry["index"], entry["position"], entry["type"]) == expected for entry in log)

    def _iter_trees(self, first: str | None, second: str) -> Iterator[tuple[int, Any, Any]]:
        """Yield the zxid, and the trees before and after, of each entry between two requests.

        Yields nothing without one whole log.
        """
        logs = [node.log for node in self._history.node_states.values()]
        log: list[Any] = max(logs, key=len, default=[])
        if [entry["index"] for entry in log] != list(range(1, len(log) + 1)):
            return
        start = (self._ops[first].zxid or 0) if first else 0
        last = self._ops[second]
        end = (last.zxid or 0) + (last.f in ("exists", "getData", "getChildren"))
        before = _replay([entry for entry in log if entry["position"] <= start])
        for position, entry in enumerate(log):
            if start < entry["position"] < end:
                after = _replay(log[: position + 1])
                yield entry["position"], before, after
                before = after

    def keeps_existence(self, first: str, second: str, verb: str, path: str) -> bool:
        return not any(
            (path in before, path in after) == (verb == "deleted", verb == "created")
            for _, before, after in self._iter_trees(first, second)
        )

    def shows_creations(self, first: str | None, second: str, parent: str) -> bool:
        zxids = {
            zxid
            for zxid, before, after in self._iter_trees(first, second)
            if any(posixpath.dirname(path) == parent for path in after.keys() - before.keys())
        }
        return zxids <= {entry.zxid for entry in self._drawing.log}

    def has_state(self, end: str, zxid: str, path: str, state: str) -> bool:
        """Return whether the log leads to a state. Without one whole log, nothing refutes it."""
        logs = [node.log for node in self._history.node_states.values()]
        log: list[Any] = max(logs, key=len, default=[])
        if not log or [entry["index"] for entry in log] != list(range(1, len(log) + 1)):
            return True
        # A zxid's counter is an index, even if a faulty log gives the next entry the same zxid.
        index = parse_zxid(zxid) & 0xFFFFFFFF
        tree = _replay(log[: index if end == "through" else index - 1])
        if path not in tree:
            return state == "does not exist"
        data, version, cversion, _ = tree[path]
        text = "nothing" if data is None else json.dumps(data, ensure_ascii=False)
        children = [other for other in tree if other != "/" and posixpath.dirname(other) == path]
        creations = (cversion + len(children)) // 2
        return state in (
            f"holds {text}, at version {version}",
            f"has had {cversion} changes to its children (cversion), of which {creations} were "
            "creations",
        )

    def is_only_writer(self, name: str) -> bool:
        (read,) = (arrow.source for arrow in self._drawing.arrows if arrow.evidence)
        seen = read.observed if read.f == "cas" else read.result
        if read.f == "getData":
            seen = seen[0]
        writers = [call for call in self._history.calls if seen in _list_sent_values(call)]
        return [call.invoke.index for call in writers] == [self._ops[name].index]

    def changes_nothing(self) -> bool:
        """Return whether the log's entry at the drawn event's zxid leaves the tree as it is."""
        zxid = self._drawing.events[-1].zxid or 0
        log: list[Any] = max((node.log for node in self._history.node_states.values()), key=len)
        before = _replay([entry for entry in log if entry["position"] < zxid])
        return before == _replay([entry for entry in log if entry["position"] <= zxid])

    def logs_only_second(self, first: str, second: str) -> bool:
        logged = {(entry["session"], entry["seq"]) for entry in self._log}
        requests = [(self._ops[name].session, self._ops[name].seq) for name in (first, second)]
        return requests[0] not in logged and requests[1] in logged

    def _list_watch_zxids(self, path: str, event: DrawnItem) -> list[int]:
        """Return the zxids of the earlier reads that set a watch which `event` could fire."""
        reads = {"child": ("getChildren",), "deleted": ("getChildren", "exists", "getData")}
        return [
            call.position
            for call in self._history.calls
            if call.is_ok
            and call.invoke.f in reads.get(event.argument[0], ("exists", "getData"))
            and call.invoke.value == [path, True]
            and call.last_op.session == event.session
            and call.position is not None
            and call.position < (event.zxid or 0)
        ]

    def has_no_later_watch(self, path: str, watch: str) -> bool:
        return max(self._list_watch_zxids(path, self._drawing.events[-1])) == self._ops[watch].zxid

    def has_no_cause(self, watch: str, path: str) -> bool:
        event = self._drawing.events[-1]
        kind = event.argument[0]
        verbs = {"created": {"create"}, "changed": {"setData"}, "deleted": {"delete"}}
        for call in self._history.calls:
            f, argument = call.invoke.f, call.invoke.value
            is_update = f in ("create", "setData", "delete", "multi")
            if not is_update or call.is_failed or call.invoke.index > event.index:
                continue
            if call.is_ok and call.last_op.position <= self._ops[watch].zxid:
                continue
            steps = [[f, argument] if isinstance(argument, str) else [f, *argument]]
            for verb, own, *_ in argument if f == "multi" else steps:
                changed = (own.rpartition("/")[0] or "/") if kind == "child" else own
                if changed == path and verb in verbs.get(kind, {"create", "delete"}):
                    return False
        return True

    def has_no_watch(self, path: str) -> bool:
        return not self._list_watch_zxids(path, self._drawing.events[-1])

    def has_no_event(self, path: str, zxid: str, name: str) -> bool:
        reply = self._ops[name]
        kind = re.search(r"was (\w+)( in its children)? at zxid", " ".join(self._drawing.notes))
        assert kind is not None
        expected = (["child" if kind[2] else kind[1], path], parse_zxid(zxid), reply.session)
        return not any(
            (list(event.value), event.position, event.session) == expected
            for event in self._history.observations("watch")
            if event.index < reply.last_line
        )

    def is_never_sent(self, value: str) -> bool:
        return all(call.invoke.value != int(value) for call in self._list_calls("configure", "put"))

    def is_never_produced(self, value: str) -> bool:
        increments = self._list_calls("increment")
        return not any(call.is_ok and call.result == int(value) for call in increments)

    def is_untaken(self, number: str, name: str) -> bool:
        return not any(
            call.invoke.time <= self._ops[name].end
            and not call.is_failed
            and (not call.result or call.result[0] == int(number))
            for call in self._list_calls("take")
        )

    def never_enters(self, participant: str) -> bool:
        argument = [self._drawing.ops[0].argument[0], int(participant)]
        return all(call.invoke.value != argument for call in self._list_calls("enter"))

    def is_first_entry(self, name: str) -> bool:
        op = self._ops[name]
        entries = [call for call in self._list_calls("enter") if call.invoke.value == op.argument]
        if op.action == "entered":
            return min(call.result["czxid"] for call in entries if call.is_ok) == op.zxid
        return entries[0].invoke.index == op.index

    def is_unreleased(self, holder: str, other: str) -> bool:
        acquire = self._ops[holder]
        return not any(
            call.invoke.process == acquire.process
            and acquire.end <= call.invoke.time <= self._ops[other].end
            for call in self._list_calls("release")
        )


def _list_sent_values(call: Call) -> list[Any]:
    f = call.invoke.f
    value = call.invoke.value
    if f == "multi":
        return [step[2] for step in value if step[0] in ("create", "setData")]
    if f in ("create", "setData") or (f == "cas" and not call.is_failed):
        return [value[1]]
    return [value] if f == "write" else []


def _replay(log: list[Any]) -> dict[str, Any]:
    """Return the tree after a log. Each request is applied once, unless it was turned away."""
    tree = TreeOracleModel.initial
    applied = set()
    for entry in log:
        f = entry["type"]
        session = entry["session"]
        error = entry["error"][0] if isinstance(entry["error"], list) else entry["error"]
        if error not in (None, *INFORMATIVE_ERRORS):
            continue
        if f == "closeSession":
            f = "close"
            session = entry["value"]
        elif f not in ("create", "setData", "delete", "multi"):
            continue
        elif (session, entry["seq"]) in applied:
            continue
        applied.add((session, entry["seq"]))
        op = ZkOracleOp(f, entry["value"], None, process=0, session=session, seq=None, call=0)
        *_, tree = TreeOracleModel.apply(tree, op)
    return dict(tree)
