"""Compare a reply with the tree model.

Both the log replay and the order search use this module. Each ignores the kinds of difference that
it cannot be certain of.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from msgspec import UNSET, Struct

from weaklink.checker.base.op_queries import is_list
from weaklink.checker.zookeeper.request import TREE_ERRORS, ZooKeeperCall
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
from weaklink.harness.history.values import values_equal

# Kinds of difference: a malformed reply, a znode's data, anything that depends on its children, and
# the number of a sequential znode.
MALFORMED = "form"
DATA = "data"
CHILDREN = "children"
SEQUENCE_NUMBER = "number"

ZXID_FIELDS = ("czxid", "mzxid", "pzxid")
CHILD_STAT_FIELDS = ("pzxid", "cversion", "numChildren")


class ReplyDifference(Struct, frozen=True):
    """One way in which a reply differs from the tree.

    Attributes:
        message: The actual and expected results, as a phrase that follows the request's name.
        paths: The paths involved.
        zxids: The zxids in the reply's Stats.
        is_about_absence: Whether a no-node error was wrongly returned or wrongly omitted, or a
            child was missing from a listing.
    """

    message: str
    paths: Sequence[str]
    zxids: Sequence[int] = ()
    kind: str = ""
    is_about_absence: bool = False


def diff_read(req: ZooKeeperCall, path: str, tree: ZnodeTreeModel) -> Iterator[ReplyDifference]:
    """Yield the differences between the reply to a read of `path` and the znode tree model."""
    znode = tree.znodes.get(path)
    result = req.result
    if req.f in ("read", "cas"):
        if req.observed_value is not UNSET:
            yield from _diff_data(path, req.observed_value, znode and znode.data)
    elif req.is_failed:
        if req.code in TREE_ERRORS and (znode or req.code != "no-node"):
            was = "was" if znode else "was not"
            message = f"was rejected ({req.code}), though the znode {was} present"
            yield ReplyDifference(message, [path], is_about_absence=req.code == "no-node")
    elif req.f == "exists" and result is None:
        if znode:
            yield ReplyDifference("found no znode, though the znode existed", [path])
    elif znode is None:
        yield ReplyDifference(
            "found a znode, though the znode did not exist", [path], _collect_zxids(result)
        )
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
    """Yield the differences between the reply to an update and the model's `outcome`.

    `type_` (such as "create") and `value` (the arguments) describe the update as it was applied to
    the model.
    """
    if req.is_ok and outcome.code is None:
        if req.f == type_:
            yield from _diff_result(type_, value, req.result, outcome.result)
    elif req.is_ok:
        op_text = f" (operation {outcome.failed_index})" if outcome.failed_index >= 0 else ""
        message = f"was acknowledged, but should have been rejected with {outcome.code}{op_text}"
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
            f"was rejected {mismatch}",
            update_paths(type_, value),
            is_about_absence=is_about_absence,
        )


def zip_sub_op_results(type_: str, value: Any, result: Any) -> Iterator[tuple[str, Any, Any]]:
    """Yield `(type, arguments, result)` for an update, or for each operation in a multi.

    `type_` is the update's type, such as "create" or "multi", `value` has its arguments, and
    `result` is the reply. A yielded result is None if the reply lacks it.
    """
    if type_ == "multi":
        results = iter(result if is_list(result) else ())
    else:
        results = iter([result])
    return ((f, part, next(results, None)) for f, part in list_sub_ops(type_, value))


def created_path(result: Any) -> str | None:
    """Return the path in the result of a create, which is a path or `[path, stat]`."""
    first = result[0] if is_list(result) and result else result
    return first if isinstance(first, str) else None


def _describe_wrong_error(req: ZooKeeperCall, outcome: TreeUpdateOutcome) -> str | None:
    """Describe how a rejected update's error differs from the model's, or return None."""
    if outcome.code is None:
        return f"({req.code}), but should have succeeded"
    if outcome.code != req.code and (outcome.code, req.code) != ("refused", "node-exists"):
        return f"with {req.code}, but the error should have been {outcome.code}"
    index = failed_index(req.last_op.error)
    if outcome.failed_index >= 0 and index not in (None, outcome.failed_index):
        return (
            f"at operation {index} of the multi, but should have failed at operation "
            f"{outcome.failed_index}"
        )
    return None


def _diff_result(f: str, value: Any, result: Any, expected: Any) -> Iterator[ReplyDifference]:
    """Yield the differences between a successful update's `result` and the model's `expected`.

    `f` is the type of the update, and `value` has its arguments.
    """
    if f == "setData":
        yield from _diff_stat(value[0], result, expected)
    elif f == "create":
        path, stat = expected
        created = created_path(result)
        if not (isinstance(result, dict) or (is_list(result, 2) and created is not None)):
            yield ReplyDifference(
                f"was answered {formatting.format_value(result)}", [path], kind=MALFORMED
            )
        if created not in (None, path):
            kind = SEQUENCE_NUMBER if "s" in create_flags(value) else ""
            yield ReplyDifference(
                f"created {created}, but should have created {path}", [path], kind=kind
            )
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
    """Yield a difference if a read of `path` returned the data `actual` instead of `expected`.

    `stat` is the znode metadata in the reply, if any. Its zxids are recorded in the difference.
    """
    if not values_equal(actual, expected):
        message = (
            f"saw {formatting.format_value(actual)}, but the znode held "
            f"{formatting.format_value(expected)}"
        )
        yield ReplyDifference(message, [path], _collect_zxids(stat), DATA)


def _diff_children(
    path: str, actual: Any, expected: list[str], stat: Any
) -> Iterator[ReplyDifference]:
    """Yield a difference if a getChildren reply for `path` is unsorted or lists wrong children.

    `actual` has the names in the reply, and `expected` those in the model. `stat` is the znode
    metadata in the reply; its zxids are recorded in the difference.
    """
    if not is_list(actual) or sorted(set(map(str, actual))) != list(actual):
        message = f"saw children {formatting.format_value(actual)}, which is not a sorted list"
        yield ReplyDifference(message, [path], kind=CHILDREN)
    elif differing := sorted(set(actual) ^ set(expected)):
        first = differing[0]
        paths = [path, *(child_path(path, name) for name in differing)]
        saw, was = ("saw", "was not") if first in actual else ("did not see", "was")
        message = f"{saw} child {first}, though that child {was} present"
        yield ReplyDifference(
            message, paths, _collect_zxids(stat), CHILDREN, is_about_absence=first not in actual
        )


def _diff_stat(path: str, actual: Any, expected: Mapping[str, Any]) -> Iterator[ReplyDifference]:
    """Yield a difference for each wrong field in the Stat (znode metadata) of a reply."""
    if not isinstance(actual, dict):
        message = f"returned {formatting.format_value(actual)} instead of a Stat (znode metadata)"
        yield ReplyDifference(message, [path], kind=MALFORMED)
    elif actual != expected:
        for name, value in actual.items():
            if name in expected and not _stat_field_matches(name, value, expected[name]):
                message = (
                    f"returned {name} {_format_stat_field(name, value)} for {path} instead of "
                )
                kind = CHILDREN if name in CHILD_STAT_FIELDS else ""
                yield ReplyDifference(
                    message + _format_stat_field(name, expected[name]),
                    [path],
                    _collect_zxids(actual),
                    kind,
                )


def _stat_field_matches(name: str, actual: Any, expected: Any) -> bool:
    """Return whether a znode's Stat field `name` in a reply agrees with the model.

    `actual` is the value in the reply, and `expected` is the model's value. The model uses None for
    an unknown timestamp, which matches any time. It uses a tuple for an unknown owner session,
    which matches any session.
    """
    if name != "ephemeralOwner":
        return actual == expected or (expected is None and name in ("ctime", "mtime"))
    if actual in (None, 0, "0x0"):
        return expected is None
    # A client library gives the session's ID as a signed number.
    spellings = (str(actual), hex(actual % 2**64)) if type(actual) is int else (actual,)
    return expected in spellings or isinstance(expected, tuple)


def _format_stat_field(name: str, value: Any) -> str:
    """Format the value of a field of a znode's Stat, using zxid notation if it is a zxid."""
    return (
        format_zxid(value)
        if name in ZXID_FIELDS and type(value) is int
        else formatting.format_value(value)
    )


def _collect_zxids(result: Any) -> list[int]:
    """Return the zxids in all Stats of a reply."""
    if isinstance(result, dict):
        return [result[name] for name in ZXID_FIELDS if type(result.get(name)) is int]
    if not is_list(result):
        return []
    return [zxid for part in result for zxid in _collect_zxids(part)]
