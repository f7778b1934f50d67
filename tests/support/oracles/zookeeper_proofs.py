"""An oracle for the proofs about ZooKeeper's guarantees. See `drawn_coordination`.

The notes about the servers' log are premises. So is the reply that a description says the log
requires: this oracle checks that the drawn reply differs from it, and `stated_facts` checks the
state of the znode from which it follows.
"""

from __future__ import annotations

import json
import re
from itertools import permutations
from math import inf
from typing import Any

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
                return is_older or _missed_write(first, second)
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
    matches = (re.fullmatch(rf"The log at zxid {ZXID}: (.*)", note) for note in drawing.notes)
    return {parse_zxid(match[1]): match[2] for match in matches if match}


def _contradicts_log_entry(drawing: AnomalyDrawing) -> bool:
    """Return whether the only request's outcome contradicts the log entry that a note quotes."""
    entries = _list_log_entries(drawing)
    if len(drawing.ops) != 1 or len(entries) != 1 or drawing.events:
        return False
    (op,) = drawing.ops
    ((zxid, entry),) = entries.items()
    if entry.startswith(f"createSession session {op.session} "):
        return op.zxid is not None and op.zxid < zxid
    if entry.startswith("absent"):
        return op.zxid == zxid
    if not _is_write(op) or entry == "not held by any node":
        return False
    is_own = f"request {op.seq} of session {op.session}" in entry
    is_applied = is_own and "rejected" not in entry
    if op.outcome == "fail":
        return is_applied
    changes = [" ".join(map(str, change[1:3])) for change in _list_changes(op)]
    has_other_value = op.f in ("setData", "write") and f" {changes[0]}" not in entry
    return op.outcome == "ok" and op.zxid == zxid and (not is_applied or has_other_value)


def _has_inconsistent_log(drawing: AnomalyDrawing) -> bool:
    pattern = r"Entry (\d+) of the log(?: of (\w+))?: (.*)"
    entries = [match for note in drawing.notes if (match := re.fullmatch(pattern, note))]
    if len(entries) != 2:
        return False
    first, second = entries
    if first[2]:
        return first[1] == second[1] and first[2] != second[2] and first[3] != second[3]
    places = [re.findall(rf"at zxid {ZXID}, in epoch (\d+)$", entry[3])[0] for entry in entries]
    zxids = [parse_zxid(zxid) for zxid, _ in places]
    goes_back = zxids[1] <= zxids[0] or int(places[1][1]) < int(places[0][1])
    is_own = all(op.zxid in zxids for op in drawing.ops)
    return int(first[1]) < int(second[1]) and goes_back and is_own


def _has_wrong_reply(drawing: AnomalyDrawing) -> bool:
    """Return whether a reply differs from the stated one, and the other requests are its causes."""
    stated = re.search(rf"^[^;]* as of (?:its own )?zxid {ZXID}", drawing.description)
    if stated is None:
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
    if len(others) != 1 or len(closes) > 1 or (closes and len(events) > 1):
        return False
    (op,) = others
    kind, path = event.argument
    is_watch = _sets_watch(op, event.session, path) and is_below(op, event)
    if len(events) == 2:
        is_repeated = events[0].argument[1] == path and events[0].session == event.session
        is_only = drawing.find_note(f"set no other watch on {path} between {op.name} and")
        return is_watch and is_repeated and is_below(op, events[0]) and bool(is_only)
    if not is_watch and not (op.zxid == event.zxid and _may_change(op, path)):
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
    """

    def __init__(self, is_illegal: bool) -> None:
        self._is_illegal = is_illegal

    def is_invalid(self, drawing: AnomalyDrawing) -> bool:
        return self._is_illegal

    def follows(self, arrow: DrawnArrow, drawing: AnomalyDrawing) -> bool:
        first = arrow.source
        second = arrow.target
        match arrow.kind:
            case "rt":
                return _precedes_in_real_time(first, second)
            case "process":
                return _precedes_in_session(first, second)
            case "wr":
                return _reads_from(first, second)
            case "rw":
                seen = _find_seen_value(first)
                if seen is None or seen[0] not in dict(_list_written_values(second)):
                    return False
                return seen[1] is None or any(
                    _reads_from(write, first) and _is_directly_before(write, second)
                    for write in arrow.evidence
                )
            case "ww":
                return any(
                    _reads_from(second, read)
                    and _is_directly_before(first, read)
                    and _list_paths(read)[0] in dict(_list_written_values(first))
                    for read in arrow.evidence
                )
        return False


def _list_written_values(op: DrawnItem) -> list[tuple[str, Any]]:
    names = ("write", "cas", "create", "setData")
    changes = _list_changes(op) if op.outcome != "fail" else []
    return [(change[1], change[2]) for change in changes if change[0] in names]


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
        re.fullmatch(re.escape(path) + r"(\d{10})?", seen[0]) and value == seen[1]
        for path, value in _list_written_values(write)
    )


def _is_directly_before(first: DrawnItem, second: DrawnItem) -> bool:
    return (
        _precedes_in_real_time(first, second)
        or _precedes_in_session(first, second)
        or _reads_from(first, second)
    )
