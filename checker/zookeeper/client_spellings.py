"""Convert replies and events, as kazoo and the Java client return them, to the checker's form.

The spellings are those of `kazoo.exceptions`, `kazoo.protocol.states`, and Java's `KeeperException`
and `Watcher.Event.EventType`. A reply in any other form is an error, and not a violation.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from weaklink.checker.base.op_queries import is_list
from weaklink.checker.zookeeper.request import TREE_ERRORS
from weaklink.checker.zookeeper.tree_model import CHANGED, CHILD, CREATED, DELETED
from weaklink.checker.zookeeper.watch_rules import DISCONNECTED
from weaklink.harness.base.errors import HistoryError, SourceLocation
from weaklink.harness.history.formatting import format_value
from weaklink.harness.history.history import History
from weaklink.harness.history.op import FAIL, OK, WATCH, Op

_ERRORS_BY_NAME = {code.replace("-", ""): code for code in TREE_ERRORS}
_ERRORS_BY_NUMBER = {
    "-101": "no-node",
    "-103": "bad-version",
    "-108": "no-children-for-ephemerals",
    "-110": "node-exists",
    "-111": "not-empty",
}
_EVENT_TYPES = {
    **{kind: kind for kind in (CREATED, DELETED, CHANGED, CHILD)},
    "nodecreated": CREATED,
    "nodedeleted": DELETED,
    "nodedatachanged": CHANGED,
    "nodechildrenchanged": CHILD,
}
_RESULT_FORMATS = {
    "create": "a path, or [path, Stat]",
    "getData": "[data, Stat]",
    "getChildren": "a list of names, or [names, Stat]",
    "multi": "a list with the result of each operation",
}
# kazoo's `ZnodeStat` is a named tuple, so JSON has it as a list.
_STAT_FIELDS = (
    "czxid", "mzxid", "ctime", "mtime", "version", "cversion", "aversion", "ephemeralOwner",
    "dataLength", "numChildren", "pzxid",
)  # fmt: skip


def normalize_spellings(history: History, source: Path) -> History:
    """Return a history whose errors, results and events have the checker's spellings.

    The history's requests must be well-formed. `source` is its file.

    Raises:
        HistoryError: If a result or an event is not recognized.
    """
    ops = []
    for i, op in enumerate(history):
        try:
            if op.process == WATCH and op.f == "watch":
                op = _normalize_event(op)
            elif op.is_client and op.type == FAIL:
                op = _normalize_error(op)
            elif op.is_client and op.type == OK:
                argument = history.ops[history.partner[i]].value
                op = replace(op, value=_normalize_result(op.f, argument, op.value))
        except ValueError as error:
            location = SourceLocation(str(source), history.line_number(i))
            raise HistoryError.from_location(location, str(error)) from None
        ops.append(op)
    normalized = History(ops, line_numbers=history.line_numbers, is_timed=history.is_timed)
    normalized.copy_annotations(history)
    return normalized


def _squash(word: str) -> str:
    return re.sub("[-_]", "", word.lower())


def _normalize_event(op: Op) -> Op:
    name = _squash(str(op.value[0])) if is_list(op.value, 2) else ""
    if name == "none":  # The connection was lost, and kazoo then drops its watches.
        return replace(op, f="session", value=DISCONNECTED)
    if name not in _EVENT_TYPES or not isinstance(op.value[1], str):
        raise ValueError(
            "a watch event must be [type, path], with the type created, deleted, changed or "
            f"child, not {format_value(op.value)}"
        )
    return replace(op, value=[_EVENT_TYPES[name], op.value[1]])


def _normalize_error(op: Op) -> Op:
    """Recognize an error's number, or its name within a message."""
    text = str(op.code)
    if text in TREE_ERRORS:
        return op
    words = (_squash(word) for word in re.findall(r"[\w-]+", text))
    names = (word.removesuffix("error").removesuffix("exception") for word in words)
    code = _ERRORS_BY_NUMBER.get(text) or next(filter(None, map(_ERRORS_BY_NAME.get, names)), None)
    return replace(op, error=code) if code else op


def _normalize_result(f: str, argument: Any, result: Any) -> Any:
    """Return a result in the form of the tree model. A part that was not recorded is `{}`."""
    match f, result:
        case "exists", None | False:
            return None
        case ("exists", True) | ("create" | "setData", None):
            return {}
        case "exists" | "setData", _:
            return _normalize_stat(result)
        case "create", dict():
            return _normalize_stat(result)
        case "create", str():
            return [result, {}]
        case ("create", [str(), stat]) | ("getData", [_, stat]):
            return [result[0], _normalize_stat(stat)]
        case "getChildren", [[*names], stat]:
            return [sorted(names, key=str), _normalize_stat(stat)]
        case "getChildren", [*names] if all(isinstance(name, str) for name in names):
            return [sorted(names), {}]
        case "multi", None:
            return _normalize_result(f, argument, [None] * len(argument))
        case "multi", [*results] if len(results) == len(argument):
            steps = zip(argument, results, strict=True)
            return [_normalize_result(step[0], step[1:], part) for step, part in steps]
        case "create" | "getData" | "getChildren" | "multi", _:
            raise ValueError(f"{f} returns {_RESULT_FORMATS[f]}, not {format_value(result)}")
    return result


def _normalize_stat(stat: Any) -> dict[str, Any]:
    if is_list(stat, len(_STAT_FIELDS)):
        return dict(zip(_STAT_FIELDS, stat, strict=True))
    if stat is None or isinstance(stat, dict):
        return stat or {}
    raise ValueError(f"a Stat is a map, or a list of its 11 fields, not {format_value(stat)}")
