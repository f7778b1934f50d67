"""An oracle for the proofs about ZooKeeper's guarantees. See `drawn_coordination`.

The drawn entries of the servers' log are premises, and so are the notes on what the log lacks. So
is the reply that a description says the log requires, if the plot argues by a replay: this oracle
checks that the drawn reply differs from it, and `stated_facts` checks the state of the znode.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from fnmatch import fnmatchcase
from itertools import permutations
from math import inf
from typing import Any, NamedTuple

from tests.support.oracles.drawn_coordination import (
    ZXID,
    AnomalyDrawing,
    DrawnArrow,
    DrawnItem,
    is_at_most,
    is_below,
    parse_zxid,
    select,
)

READS = ("exists", "getData", "getChildren", "read")
UNITS = {"ns": 1, "us": 10**3, "ms": 10**6, "s": 10**9}


def _is_read(op: DrawnItem) -> bool:
    return op.f in READS or (op.f == "cas" and op.error in ("precondition-failed", "busy"))


def _is_write(op: DrawnItem) -> bool:
    return op.outcome != "event" and op.f != "sync" and not _is_read(op)


def _list_changes(op: DrawnItem) -> list[list[Any]]:
    """Return `[name, path, ...]` for each step of a request."""
    if op.f == "multi":
        return list(op.argument)
    if op.f in ("read", "write", "cas"):
        return [[op.f, f"/k{op.key}", op.argument[1] if op.f == "cas" else op.argument]]
    if op.f in ("close", "sync"):
        return []
    return [[op.f, op.argument] if isinstance(op.argument, str) else [op.f, *op.argument]]


def _list_paths(op: DrawnItem) -> list[str]:
    return [change[1] for change in _list_changes(op)]


def _may_change(write: DrawnItem, path: str) -> bool:
    """Return whether a write names a znode or a child of it, or may delete it with its session."""
    return write.f == "close" or any(
        path == (own.rpartition("/")[0] or "/") or re.fullmatch(re.escape(own) + r"(\d{10})?", path)
        for own in _list_paths(write)
    )


def _precedes_in_session(first: DrawnItem, second: DrawnItem) -> bool:
    if first.session != second.session:
        return False
    if first.outcome == "event":
        return bool(first.argument == "opened")
    if first.session is not None and first.seq is not None and second.seq is not None:
        return first.seq < second.seq
    if first.process == second.process:
        return first.index < second.index
    return first.session is not None and first.end < second.start


def _precedes_in_real_time(first: DrawnItem, second: DrawnItem) -> bool:
    """Return whether real time orders two requests. It does not for a read, which may be stale."""
    return first.end < second.start and not _is_read(second)


def _precedes_by_zxid(first: DrawnItem, second: DrawnItem) -> bool:
    if _is_write(first) and not _is_write(second):
        return is_at_most(first, second)
    return is_below(first, second)


def _find_stat(op: DrawnItem) -> dict[str, Any]:
    stat = op.result[1] if isinstance(op.result, list) and len(op.result) == 2 else op.result
    return stat if isinstance(stat, dict) else {}


def _missed_write(read: DrawnItem, write: DrawnItem) -> bool:
    """Return whether a read returned a version of its znode from before a successful write."""
    if not _is_read(read) or not _is_write(write) or write.outcome != "ok" or write.zxid is None:
        return False
    paths = [change[1] for change in _list_changes(write) if change[0] != "check"]
    return _list_paths(read)[0] in paths and _find_stat(read).get("mzxid", inf) < write.zxid


def _saw_replaced_value(read: DrawnItem, write: DrawnItem, evidence: list[DrawnItem]) -> bool:
    """Return whether a read saw the value of one of `evidence`, which `write` later changed."""
    paths = [change[1] for change in _list_changes(write) if change[0] != "check"]
    return write.outcome == "ok" and any(
        _reads_from(source, read) and is_below(source, write) and _list_paths(read)[0] in paths
        for source in evidence
    )


def _list_existence_facts(op: DrawnItem) -> dict[str, bool]:
    """Return whether each path existed before a request, as far as its reply states that."""
    errors = ("no-node", "node-exists", "bad-version", "not-empty", "no-children-for-ephemerals")
    if op.outcome != "ok" and not (op.outcome == "fail" and op.error in errors):
        return {}
    steps = _list_steps(op)
    if op.outcome == "fail":
        steps = steps[op.failed_step : op.failed_step + 1]
    facts: dict[str, bool] = {}
    for f, path, result in steps:
        if f == "create":
            facts.setdefault(path.rpartition("/")[0], op.error != "no-node")
            if op.outcome == "ok" or op.error == "node-exists":
                facts.setdefault(path, op.outcome == "fail")
        elif f not in ("read", "write", "cas"):
            facts.setdefault(path, op.error != "no-node" and (f != "exists" or result is not None))
    return facts


def _list_steps(op: DrawnItem) -> list[tuple[str, str, Any]]:
    """Return the name, path and result of each step. An unknown number in a path is "*"."""
    changes = _list_changes(op)
    results = op.result if op.f == "multi" and op.result else [op.result] * len(changes)
    steps = []
    for (f, path, *rest), result in zip(changes, results, strict=True):
        name = path
        if f == "create" and "s" in "".join(filter(None, rest[1:2])):
            name = result[0] if result else f"{path}*"
        steps.append((f, name, result))
    return steps


def _found_znode(op: DrawnItem, path: str) -> bool | None:
    parent, _, name = path.rpartition("/")
    if op.f == "getChildren" and op.outcome == "ok" and _list_paths(op) == [parent or "/"]:
        return name in op.result[0]
    return _list_existence_facts(op).get(path)


def _leaves_znode(op: DrawnItem, path: str) -> bool | None:
    """Return whether a znode exists after a request that creates or deletes it, or else None."""
    effects = [
        f == "create"
        for f, name, _ in _list_steps(op)
        if f in ("create", "delete") and op.outcome != "fail" and fnmatchcase(path, name)
    ]
    return effects[-1] if effects else None


def _is_ephemeral_create(op: DrawnItem, path: str) -> bool:
    flags = [change[3] for change in _list_changes(op) if change[0] == "create" and change[3:]]
    return bool(_leaves_znode(op, path)) and any("e" in (flag or "") for flag in flags)


def _missed_existence(
    reply: DrawnItem, write: DrawnItem, evidence: list[DrawnItem], drawing: AnomalyDrawing
) -> bool:
    """Return whether a reply contradicts a creation or removal, which was not undone."""
    note = drawing.find_note(rf"Between {write.name} and {reply.name}, nothing .* (\w+) (\S+)\.$")
    if note is None or write.outcome != "ok":
        return False
    is_removal = note[1] == "created"
    path = note[2]
    if _found_znode(reply, path) != is_removal:
        return False
    if write.f == "close":
        return is_removal and any(
            _is_ephemeral_create(create, path)
            and create.session == write.session
            and is_below(create, write)
            for create in evidence
        )
    return _leaves_znode(write, path) == (not is_removal)


def _missed_effect(
    reply: DrawnItem, write: DrawnItem, evidence: list[DrawnItem], drawing: AnomalyDrawing
) -> bool:
    sources = [op for op in evidence if drawing.find_note(f"No request but {op.name} tried")]
    return _saw_replaced_value(reply, write, sources) or _missed_existence(
        reply, write, evidence, drawing
    )


def _is_notified_first(first: DrawnItem, second: DrawnItem, events: list[DrawnItem]) -> bool:
    """Return whether one session learned of the change `first` before the change `second`."""
    events = select([*events, first, second], "watch")
    return any(
        (earlier.zxid, later.zxid) == (first.zxid, second.zxid)
        and earlier.session == later.session
        and earlier.index < later.index
        for earlier, later in permutations(events, 2)
    )


class ZooKeeperRules:
    """The guarantees of ZooKeeper, for histories with zxids."""

    def follows(self, arrow: DrawnArrow, drawing: AnomalyDrawing) -> bool:
        first = arrow.source
        second = arrow.target
        match arrow.kind:
            case "rt":
                return _precedes_in_real_time(first, second)
            case "process":
                return _precedes_in_session(first, second)
            case "delivery":
                return first.session == second.session and first.last_line < second.last_line
            case "zxid":
                return is_below(first, second)
            case "wr":
                return _is_write(first) and not _is_write(second) and is_at_most(first, second)
            case "rw":
                is_older = not _is_write(first) and _is_write(second) and is_below(first, second)
                is_missed = _missed_effect(first, second, list(arrow.evidence), drawing)
                return is_older or _missed_write(first, second) or is_missed
            case "required":
                return self._is_required(first, second, list(arrow.evidence))
        return False

    def _is_required(self, first: DrawnItem, second: DrawnItem, evidence: list[DrawnItem]) -> bool:
        is_same_session = first.session == second.session
        if second.f == "close" and is_same_session and not evidence and first.outcome != "event":
            return True
        if first.f == "watch" and second.outcome != "event" and is_same_session:
            if second.f != "sync" and is_at_most(first, second):
                return True
        return _is_notified_first(first, second, evidence)

    def is_invalid(self, drawing: AnomalyDrawing) -> bool:
        checks = (
            _has_impossible_order,
            _contradicts_log_entry,
            _has_inconsistent_log,
            _has_wrong_reply,
            _has_wrong_number,
            _violates_session_lifetime,
            _has_misordered_event,
            _has_wrong_event,
            _lacks_event,
        )
        return any(check(drawing) for check in checks)


def _has_impossible_order(drawing: AnomalyDrawing) -> bool:
    """Return whether no order of the requests respects their zxids, real time and sessions."""
    items = [*drawing.ops, *(event for event in drawing.events if event.argument == "opened")]
    if len(items) > 3:
        return False
    if any(
        _precedes_by_zxid(write, reply) and _missed_effect(reply, write, items, drawing)
        for write, reply in permutations(items, 2)
    ):
        return True
    if len(items) == 2 and all(map(_is_write, items)):
        if is_at_most(*items) and not is_below(*items):
            return True
    if len(items) == 2 and any(
        first.outcome == "info"
        and _precedes_in_session(first, second)
        and drawing.find_note(f"has no entry for {first.name}. It has one for {second.name}")
        for first, second in permutations(items)
    ):
        return True
    return not any(
        all(
            not _must_precede(later, earlier)
            for position, earlier in enumerate(order)
            for later in order[position + 1 :]
        )
        for order in permutations(items)
    )


def _must_precede(first: DrawnItem, second: DrawnItem) -> bool:
    if second.outcome == "event":
        return is_below(first, second)
    if first.outcome == "event":
        return _precedes_in_session(first, second)
    is_closed = second.f == "close" and first.session == second.session
    return (
        _precedes_by_zxid(first, second)
        or _precedes_in_real_time(first, second)
        or (_precedes_in_session(first, second) and first.outcome != "info")
        or _missed_write(first, second)
        or is_closed
    )


def _list_log_entries(drawing: AnomalyDrawing) -> dict[int, str]:
    return {entry.zxid: entry.text for entry in drawing.log if not entry.node}


def _contradicts_log_entry(drawing: AnomalyDrawing) -> bool:
    """Return whether the only request's outcome contradicts the only drawn log entry."""
    entries = _list_log_entries(drawing)
    if len(drawing.ops) != 1 or len(entries) != 1 or drawing.events:
        return False
    (op,) = drawing.ops
    ((zxid, entry),) = entries.items()
    index = drawing.log[0].index
    if op.zxid is not None and op.zxid != zxid:
        counter = op.zxid & 0xFFFFFFFF
        is_cut_off = "(the last entry)" in entry and index < counter and zxid >> 32 > op.zxid >> 32
        if index == counter or is_cut_off:  # The log has no place for the reply's zxid.
            return True
    if entry.startswith(f"createSession session {op.session} "):
        return op.zxid is not None and op.zxid < zxid
    if not _is_write(op):
        return False
    is_own = f"request {op.seq} of session {op.session}" in entry
    is_applied = is_own and "rejected" not in entry
    if op.outcome == "fail":
        return is_applied
    changes = [" ".join(map(str, change[1:3])) for change in _list_changes(op)]
    has_other_value = op.f in ("setData", "write") and f" {changes[0]}" not in entry
    return op.outcome == "ok" and op.zxid == zxid and (not is_applied or has_other_value)


def _has_inconsistent_log(drawing: AnomalyDrawing) -> bool:
    if len(drawing.log) != 2:
        return False
    first, second = drawing.log
    if not all(op.zxid in (first.zxid, second.zxid) for op in drawing.ops):
        return False
    if first.node:
        differs = (first.zxid, first.text) != (second.zxid, second.text)
        return first.index == second.index and first.node != second.node and differs
    epochs = [int(n) for entry in drawing.log for n in re.findall(r"in epoch (\d+)", entry.text)]
    goes_back = second.zxid <= first.zxid or epochs != sorted(epochs)
    return first.index < second.index and goes_back


def _has_wrong_number(drawing: AnomalyDrawing) -> bool:
    """Return whether a number differs from the count of the drawn creations of its siblings."""
    note = drawing.find_note(r"(?:Before|Between (\w) and) (\w), .* created a child of (\S+)\.$")
    ops = {op.name: op for op in drawing.ops}
    if note is None or ops.keys() != {note[1], note[2]} - {None}:
        return False
    prefix = note[3].rstrip("/") + "/"
    numbers = {
        op.name: [
            int(path[-10:])
            for f, path, _ in _list_steps(op)
            if f == "create" and re.fullmatch(rf"{prefix}[^/]*\d{{10}}", path)
        ]
        for op in drawing.ops
    }
    last = ops[note[2]]
    if not all(numbers.values()):
        return False
    expected = len(drawing.log)
    start = 0
    if note[1]:
        expected += numbers[note[1]][-1] + 1
        start = ops[note[1]].zxid or 0
    are_creations = all(
        f"create {prefix}" in entry.text and start <= entry.zxid <= (last.zxid or 0)
        for entry in drawing.log
    )
    own_count = sum(entry.zxid == last.zxid for entry in drawing.log)  # Earlier steps of a multi.
    stated = drawing.find_note(f"{last.name} had to get number {expected}\\.")
    return are_creations and bool(stated) and numbers[last.name][own_count:][:1] != [expected]


def _has_wrong_reply(drawing: AnomalyDrawing) -> bool:
    """Return whether a reply differs from the stated one, and the other requests are its causes."""
    stated = re.search(rf"^[^;]* as of (?:its own )?zxid {ZXID}", drawing.description)
    if stated is None or not drawing.find_note(r"must agree with that state|same one again"):
        return False
    for op in drawing.ops:
        if op.zxid == parse_zxid(stated[1]) and _differs_as_stated(op, stated[0]):
            others = [other for other in drawing.ops if other is not op]
            if all(_bears_on_reply(other, op, drawing.description) for other in others):
                return True
    return False


def _bears_on_reply(write: DrawnItem, op: DrawnItem, description: str) -> bool:
    source = re.search(r"; (\S+) comes from ", description)
    if source and any(
        json.dumps(change[2:3]) == f"[{source[1]}]" for change in _list_changes(write)
    ):
        return True
    if write.f == "multi" and f"the multi at zxid {_format_zxid(write.zxid)}," in description:
        return True
    paths = [*_list_paths(op), *re.findall(r"(?<= )/[\w/-]*", description)]
    return _is_write(write) and any(_may_change(write, path) for path in paths)


def _format_zxid(zxid: Any) -> str:
    if not isinstance(zxid, int) or zxid >> 32 == 0:
        return "nothing" if zxid is None else json.dumps(zxid)
    return f"{zxid >> 32}:{zxid & 0xFFFFFFFF}"


def _differs_as_stated(op: DrawnItem, text: str) -> bool:
    """Return whether a reply is what `text` says it was, and not what `text` says it had to be."""
    if match := re.search(r"saw (\S+), but the znode held (\S+)", text):
        data = op.result[0] if op.f == "getData" else op.result
        return match[1] != match[2] and (op.f == "cas" or match[1] == _format_zxid(data))
    if match := re.search(r"returned (\w+) (\S+) for \S+ instead of (\S+)", text):
        stats = re.findall(rf'"{match[1]}": ([^,}}]+)', json.dumps(op.result))
        shown = [*stats, *(_format_zxid(json.loads(value)) for value in stats)]
        return match[2] != match[3] and match[2] in shown
    if match := re.search(r"(saw|did not see) child (\S+), though that child was (not )?", text):
        is_listed = match[2] in op.result[0]
        return is_listed == (match[1] == "saw") == bool(match[3])
    if match := re.search(r"created (\S+), but should have created (\S+)", text):
        return match[1] != match[2] and f'"{match[1]}"' in json.dumps(op.result)
    if "found no znode, though the znode existed" in text:
        return op.outcome == "ok" and op.result is None
    if "found a znode, though the znode did not exist" in text:
        return op.result is not None
    if "was acknowledged, but should have been rejected" in text:
        return op.outcome == "ok"
    rejections = (
        rf"was rejected \({op.error}\), (though the znode was present|but should have succeeded)",
        rf"was rejected with {op.error}, but the error should have been (?!{op.error})",
        r"was rejected at operation (\d+) of the multi, .* failed at operation (?!\1 )",
    )
    return op.outcome == "fail" and any(re.search(pattern, text) for pattern in rejections)


def _find_session_end(drawing: AnomalyDrawing, session: Any) -> tuple[float, str]:
    """Return the zxid at which a note says that a session ended, and the text of that entry."""
    for zxid, entry in _list_log_entries(drawing).items():
        if re.match(rf"closeSession {session}\b", entry):
            return zxid, entry
    closed = drawing.find_note(rf"Session {session} was closed at zxid {ZXID}")
    return (parse_zxid(closed[1]), "") if closed else (inf, "")


def _violates_session_lifetime(drawing: AnomalyDrawing) -> bool:
    """Return whether a session was served after its end, or ended before its timeout."""
    match drawing.ops:
        case [] if len(drawing.log) == 2:
            update = drawing.log[1]
            session = re.search(r"of session (\S+)$", update.text)
            return bool(session and _find_session_end(drawing, session[1])[0] < update.zxid)
        case [op] if drawing.find_note(f"{op.name} belongs to session {op.session}\\.$"):
            return op.zxid is not None and op.zxid >= _find_session_end(drawing, op.session)[0]
        case [_, _]:
            for sign, reply in permutations(drawing.ops):
                pattern = rf"{sign.name} belongs to session {sign.session}, .* ([\d.]+) (\w+) with"
                if timeout := drawing.find_note(pattern):
                    end, entry = _find_session_end(drawing, sign.session)
                    is_early = reply.end < sign.start + float(timeout[1]) * UNITS[timeout[2]]
                    is_between = (sign.zxid or inf) < end <= (reply.zxid or 0)
                    return is_early and is_between and "had expired" in entry
    return False


def _has_misordered_event(drawing: AnomalyDrawing) -> bool:
    events = select(drawing.events, "watch")
    match drawing.ops, events:
        case [reply], [event] if reply.session == event.session and reply.f != "sync":
            return reply.last_line < event.index and is_at_most(event, reply)
        case _, [first, second]:
            are_changes = all(op.zxid in (first.zxid, second.zxid) for op in drawing.ops)
            return are_changes and first.session == second.session and is_below(second, first)
    return False


def _sets_watch(op: DrawnItem, session: Any, path: str) -> bool:
    return _is_read(op) and op.session == session and op.argument == [path, True]


def _has_wrong_event(drawing: AnomalyDrawing) -> bool:
    events = select(drawing.events, "watch")
    if not events:
        return False
    event = events[-1]
    # A request that ended the notified session before the change.
    closes = [
        op
        for op in select(drawing.ops, "close")
        if op.session == event.session and is_below(op, event)
    ]
    others = [op for op in drawing.ops if op not in closes]
    if len(others) > 1 or len(closes) > 1 or (closes and len(events) > 1):
        return False
    kind, path = event.argument
    if drawing.find_note(f"No request before the event can have made this change of {path} "):
        return any(_sets_watch(op, event.session, path) and op.index < event.index for op in others)
    is_watch = any(_sets_watch(op, event.session, path) and is_below(op, event) for op in others)
    if len(events) == 2:
        is_repeated = events[0].argument[1] == path and events[0].session == event.session
        return (
            is_watch
            and is_repeated
            and is_below(others[0], events[0])
            and bool(
                drawing.find_note(f"set no other watch on {path} between {others[0].name} and")
            )
        )
    if not is_watch and not all(op.zxid == event.zxid and _may_change(op, path) for op in others):
        return False
    if closes:
        return True
    if drawing.find_note(f"had set no watch for this change of {path}\\."):
        return not is_watch
    if (event.zxid or 0) > _find_session_end(drawing, event.session)[0]:
        return True
    changes = drawing.find_note(rf"^At zxid {ZXID}, {path} was (.*)\.$")
    verb = "changed in its children" if kind == "child" else kind
    return bool(
        changes and parse_zxid(changes[1]) == event.zxid and verb not in changes[2].split(" and ")
    )


def _lacks_event(drawing: AnomalyDrawing) -> bool:
    pattern = (
        rf"(\w) asked to be notified when (\S+) changes\. .* at zxid {ZXID}\. (\w), .* no event"
    )
    note = drawing.find_note(pattern)
    if note is None or drawing.events:
        return False
    ops = {op.name: op for op in drawing.ops}
    if note[1] not in ops or note[4] not in ops:
        return False
    watch = ops[note[1]]
    reply = ops[note[4]]
    zxid = parse_zxid(note[3])
    is_shown = zxid in _list_log_entries(drawing) or any(
        _is_write(op) and op.zxid == zxid and _may_change(op, note[2]) for op in drawing.ops
    )
    has_bystander = any(op not in (watch, reply) and op.zxid != zxid for op in drawing.ops)
    is_between = (watch.zxid or 0) < zxid <= (reply.zxid or 0)
    is_watched = _sets_watch(watch, reply.session, note[2]) and reply.f != "sync"
    return is_watched and is_between and is_shown and not has_bystander


class ValueOrderRules:
    """The orders that values show in a history without zxids.

    `is_illegal` says whether a brute-force search found no legal order of the drawn requests.
    `all_ops` is the whole history, which only serves to refute that a reply has no other source.
    """

    def __init__(self, is_illegal: bool, all_ops: list[DrawnItem]) -> None:
        self._is_illegal = is_illegal
        self._all_ops = all_ops

    def is_invalid(self, drawing: AnomalyDrawing) -> bool:
        return self._is_illegal

    def follows(self, arrow: DrawnArrow, drawing: AnomalyDrawing) -> bool:
        first = arrow.source
        second = arrow.target
        if first.outcome == "info" and arrow.kind != "wr":  # It need not have taken effect.
            return False
        match arrow.kind:
            case "rt":
                return _precedes_in_real_time(first, second)
            case "process":
                return _precedes_in_session(first, second)
            case "wr":
                return any(fact.has_only_source(first) for fact in self._list_facts(second))
            case "rw":
                earlier = {op.index for op in arrow.evidence if _is_directly_before(op, second)}
                return any(
                    second.index in fact.conflicts
                    and (fact.sources or fact.is_initial)
                    and fact.sources <= earlier
                    for fact in self._list_facts(first)
                )
            case "ww":
                return any(
                    fact.has_only_source(second) and first.index in fact.conflicts
                    for read in arrow.evidence
                    if _is_directly_before(first, read)
                    for fact in self._list_facts(read)
                )
        return False

    def _list_facts(self, read: DrawnItem) -> Iterator[_SeenState]:
        others = [op for op in self._all_ops if op.index != read.index]
        if seen := _find_seen_value(read):
            sources = [op for op in others if _reads_from(op, read)]
            conflicts = [op for op in others if seen[0] in dict(_list_written_values(op))]
            yield _describe_seen_state(read, sources, conflicts, is_initial=seen[1] is None)
        for path in {path for op in self._all_ops for _, path, _ in _list_steps(op)}:
            is_found = _found_znode(read, path)
            if is_found is None or (not is_found and self._may_expire(path, read, others)):
                continue
            sources = [op for op in others if _leaves_znode(op, path) == is_found]
            conflicts = [op for op in others if _leaves_znode(op, path) == (not is_found)]
            yield _describe_seen_state(read, sources, conflicts, is_initial=not is_found)

    def _may_expire(self, path: str, read: DrawnItem, others: list[DrawnItem]) -> bool:
        is_closed = any(op.session == read.session for op in select(others, "close"))
        return any(
            op.session is None or op.session != read.session or is_closed
            for op in others
            if _is_ephemeral_create(op, path)
        )


class _SeenState(NamedTuple):
    """The indices of the writes that can have caused what a reply shows, and that would undo it."""

    sources: set[int]
    conflicts: set[int]
    is_initial: bool

    def has_only_source(self, write: DrawnItem) -> bool:
        return self.sources == {write.index} and not self.is_initial


def _describe_seen_state(
    read: DrawnItem, sources: list[DrawnItem], writes: list[DrawnItem], *, is_initial: bool
) -> _SeenState:
    in_time = [op for op in sources if not _is_directly_before(read, op)]
    possible = in_time if in_time or is_initial else sources
    conflicts = {op.index for op in writes if op not in sources}
    return _SeenState({op.index for op in possible}, conflicts, is_initial)


def _list_written_values(op: DrawnItem) -> list[tuple[str, Any]]:
    names = ("write", "cas", "create", "setData")
    changes = _list_changes(op) if op.outcome != "fail" else []
    paths = [path for _, path, _ in _list_steps(op)]
    return [
        (path, change[2])
        for path, change in zip(paths, changes, strict=False)
        if change[0] in names
    ]


def _find_seen_value(op: DrawnItem) -> tuple[str, Any] | None:
    if op.f == "cas" and op.outcome == "fail":
        return _list_paths(op)[0], op.observed
    if op.outcome != "ok" or op.f not in ("read", "cas", "getData"):
        return None
    if op.f == "cas":
        return _list_paths(op)[0], op.argument[0]
    return _list_paths(op)[0], op.result if op.f == "read" else op.result[0]


def _reads_from(write: DrawnItem, read: DrawnItem) -> bool:
    seen = _find_seen_value(read)
    if seen is None:
        return False
    return any(
        fnmatchcase(seen[0], path) and value == seen[1]
        for path, value in _list_written_values(write)
    )


def _is_directly_before(first: DrawnItem, second: DrawnItem) -> bool:
    is_ordered = _precedes_in_real_time(first, second) or _precedes_in_session(first, second)
    return is_ordered and first.outcome != "info"
