"""How a reply differs from what the tree says. The replay and the search both ask here.

Each takes only the kinds of difference that it can be sure of.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from msgspec import UNSET, Struct

from weaklink.checker.base.op_queries import is_list
from weaklink.checker.zookeeper.request import TREE_ERRORS, ZooKeeperCall, values_equal
from weaklink.checker.zookeeper.tree_model import (
    TreeUpdateOutcome,
    ZnodeTreeModel,
    child_path,
    create_flags,
    list_sub_ops,
    update_paths,
)
from weaklink.harness.history import formatting
from weaklink.harness.history.formatting import format_zxid
from weaklink.harness.history.op import failed_index

# Kinds of difference: an answer of the wrong form, a znode's data, what depends on its children,
# and the number of a sequential znode.
MALFORMED, DATA, CHILDREN, SEQUENCE_NUMBER = "form", "data", "children", "number"

ZXID_FIELDS = ("czxid", "mzxid", "pzxid")
CHILD_STAT_FIELDS = ("pzxid", "cversion", "numChildren")


class ReplyDifference(Struct, frozen=True):
    """What a reply said and the tree says, in words; the paths that it is about, and the zxids that
    the reply named. `is_about_absence` is true for a no-node error that was returned or required
    wrongly, and for a child that was not listed."""

    message: str
    paths: Sequence[str]
    zxids: Sequence[int] = ()
    kind: str = ""
    is_about_absence: bool = False


def diff_read(req: ZooKeeperCall, path: str, tree: ZnodeTreeModel) -> Iterator[ReplyDifference]:
    """How the answer to a read differs from the tree as it is now."""
    znode, result = tree.znodes.get(path), req.result
    if req.f in ("read", "cas"):
        if req.observed_value is not UNSET:
            yield from _diff_data(path, req.observed_value, znode and znode.data)
    elif req.is_failed:
        if req.code in TREE_ERRORS and (znode or req.code != "no-node"):
            was = "was" if znode else "was not"
            message = f"was refused ({req.code}), when the znode {was} there"
            yield ReplyDifference(message, [path], is_about_absence=req.code == "no-node")
    elif req.f == "exists" and result is None:
        if znode:
            yield ReplyDifference("saw no znode, when it was there", [path])
    elif znode is None:
        yield ReplyDifference("saw a znode, when there was none", [path], _collect_zxids(result))
    elif req.f == "exists":
        yield from _diff_stat(path, result, tree.stat(path))
    elif is_list(result, 2):
        content, stat = result
        if req.f == "getData":
            yield from _diff_data(path, content, znode.data, stat)
        elif content != (names := tree.children(path)):
            yield from _diff_children(path, content, names, stat)
        yield from _diff_stat(path, stat, tree.stat(path))
    else:
        yield ReplyDifference(
            f"was answered {formatting.format_value(result)}", [path], kind=MALFORMED
        )


def diff_update(
    req: ZooKeeperCall, type_: str, value: Any, outcome: TreeUpdateOutcome
) -> Iterator[ReplyDifference]:
    """How the answer to an update differs from what the tree has `outcome` with it."""
    if req.is_ok and outcome.code is None:
        if req.f == type_:
            yield from _diff_result(type_, value, req.result, outcome.result)
    elif req.is_ok:
        op_text = f" (operation {outcome.failed_index})" if outcome.failed_index >= 0 else ""
        message = f"was acknowledged, when it had to be refused: {outcome.code}{op_text}"
        is_about_absence = outcome.code == "no-node"
        yield ReplyDifference(
            message,
            update_paths(type_, value),
            _collect_zxids(req.result),
            is_about_absence=is_about_absence,
        )
    elif req.code in TREE_ERRORS and (mismatch := _describe_wrong_error(req, outcome)):
        is_about_absence = (req.code == "no-node") != (outcome.code == "no-node")
        yield ReplyDifference(
            f"was refused {mismatch}", update_paths(type_, value), is_about_absence=is_about_absence
        )


def zip_sub_op_results(type_: str, value: Any, result: Any) -> Iterator[tuple[str, Any, Any]]:
    """Type, value and answer of each operation of an update. An answer that is missing is None."""
    results = iter([result] if type_ != "multi" else result if is_list(result) else ())
    return ((f, part, next(results, None)) for f, part in list_sub_ops(type_, value))


def created_path(result: Any) -> str | None:
    """The path that a create was told: alone, or beside a Stat."""
    first = result[0] if is_list(result) and result else result
    return first if isinstance(first, str) else None


def _describe_wrong_error(req: ZooKeeperCall, outcome: TreeUpdateOutcome) -> str | None:
    if outcome.code is None:
        return f"({req.code}), when nothing stood against it"
    if outcome.code != req.code and (outcome.code, req.code) != ("refused", "node-exists"):
        return f"with {req.code}, when it had to be {outcome.code}"
    index = failed_index(req.last_op.error)
    if outcome.failed_index >= 0 and index not in (None, outcome.failed_index):
        return f"for its operation {index}, when it had to be operation {outcome.failed_index}"
    return None


def _diff_result(f: str, value: Any, result: Any, expected: Any) -> Iterator[ReplyDifference]:
    if f == "setData":
        yield from _diff_stat(value[0], result, expected)
    elif f == "create":
        (path, stat), created = expected, created_path(result)
        if not (isinstance(result, dict) or (is_list(result, 2) and created is not None)):
            yield ReplyDifference(
                f"was answered {formatting.format_value(result)}", [path], kind=MALFORMED
            )
        if created not in (None, path):
            kind = SEQUENCE_NUMBER if "s" in create_flags(value) else ""
            yield ReplyDifference(f"made {created}, when it had to make {path}", [path], kind=kind)
        yield from _diff_stat(path, result[1] if is_list(result, 2) else result, stat)
    elif f == "multi" and is_list(result, len(expected)):
        for sub_op, *pair in zip(value, result, expected, strict=True):
            yield from _diff_result(sub_op[0], sub_op[1:], *pair)
    elif f == "multi":
        kind = "" if is_list(result) else MALFORMED
        yield ReplyDifference(
            f"was answered {formatting.format_value(result)}", update_paths(f, value), kind=kind
        )


def _diff_data(
    path: str, actual: Any, expected: Any, stat: Any = None
) -> Iterator[ReplyDifference]:
    if not values_equal(actual, expected):
        message = f"saw {formatting.format_value(actual)}, when it was {formatting.format_value(expected)}"
        yield ReplyDifference(message, [path], _collect_zxids(stat), DATA)


def _diff_children(
    path: str, actual: Any, expected: list[str], stat: Any
) -> Iterator[ReplyDifference]:
    if not is_list(actual) or sorted(set(map(str, actual))) != list(actual):
        message = f"saw children {formatting.format_value(actual)}, which is no sorted list"
        yield ReplyDifference(message, [path], kind=CHILDREN)
    elif differing := sorted(set(actual) ^ set(expected)):
        first, paths = differing[0], [path, *(child_path(path, name) for name in differing)]
        saw, was = ("saw", "was not") if first in actual else ("did not see", "was")
        message = f"{saw} child {first}, when that {was} there"
        yield ReplyDifference(
            message, paths, _collect_zxids(stat), CHILDREN, is_about_absence=first not in actual
        )


def _diff_stat(path: str, actual: Any, expected: Mapping[str, Any]) -> Iterator[ReplyDifference]:
    if not isinstance(actual, dict):
        message = f"was answered {formatting.format_value(actual)} in place of a Stat"
        yield ReplyDifference(message, [path], kind=MALFORMED)
    elif actual != expected:
        for name, value in actual.items():
            if name in expected and not _stat_field_matches(name, value, expected[name]):
                message = f"had {name} {_format_stat_field(name, value)} of {path}, when it was "
                kind = CHILDREN if name in CHILD_STAT_FIELDS else ""
                yield ReplyDifference(
                    message + _format_stat_field(name, expected[name]),
                    [path],
                    _collect_zxids(actual),
                    kind,
                )


def _stat_field_matches(name: str, actual: Any, expected: Any) -> bool:
    """Whether a field of a Stat may be right. A time may be unknown, and so may the name of an
    owner: then the tree has a tuple for it."""
    if name != "ephemeralOwner":
        return actual == expected or (expected is None and name in ("ctime", "mtime"))
    if actual in (None, 0, "0x0"):
        return expected is None
    return actual == expected or isinstance(expected, tuple)


def _format_stat_field(name: str, value: Any) -> str:
    return (
        format_zxid(value)
        if name in ZXID_FIELDS and type(value) is int
        else formatting.format_value(value)
    )


def _collect_zxids(result: Any) -> list[int]:
    """The zxids that a reply's Stats name."""
    if isinstance(result, dict):
        return [result[name] for name in ZXID_FIELDS if type(result.get(name)) is int]
    return [z for item in result for z in _collect_zxids(item)] if is_list(result) else []
