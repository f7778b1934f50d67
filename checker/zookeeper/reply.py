"""How a reply differs from what the tree says. The replay and the search both ask here.

Each takes only the kinds of difference that it can be sure of.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from msgspec import UNSET, Struct

from weaklink.checker.base.op_queries import is_list
from weaklink.checker.zookeeper.request import BY_TREE, Request, is_same
from weaklink.checker.zookeeper.tree import Applied, Tree, child, flags_of, parts_of, paths_of
from weaklink.harness.history import formatting
from weaklink.harness.history.formatting import zxid
from weaklink.harness.history.op import failed_index

# Kinds of difference: an answer of the wrong form, a znode's data, what depends on its children,
# and the number of a sequential znode.
FORM, DATA, CHILDREN, NUMBER = "form", "data", "children", "number"

ZXIDS = ("czxid", "mzxid", "pzxid")
BY_CHILDREN = ("pzxid", "cversion", "numChildren")


class Difference(Struct, frozen=True):
    """What a reply said and the tree says, in words; the paths that it is about, and the zxids that
    the reply named. `is_about_absence` is true for a no-node error that was returned or required
    wrongly, and for a child that was not listed."""

    text: str
    paths: Sequence[str]
    zxids: Sequence[int] = ()
    kind: str = ""
    is_about_absence: bool = False


def of_read(r: Request, path: str, tree: Tree) -> Iterator[Difference]:
    """How the answer to a read differs from the tree as it is now."""
    znode, answer = tree.znodes.get(path), r.result
    if r.f in ("read", "cas"):
        if r.seen is not UNSET:
            yield from _of_data(path, r.seen, znode and znode.data)
    elif r.is_failed:
        if r.code in BY_TREE and (znode or r.code != "no-node"):
            was = "was" if znode else "was not"
            text = f"was refused ({r.code}), when the znode {was} there"
            yield Difference(text, [path], is_about_absence=r.code == "no-node")
    elif r.f == "exists" and answer is None:
        if znode:
            yield Difference("saw no znode, when it was there", [path])
    elif znode is None:
        yield Difference("saw a znode, when there was none", [path], _zxids(answer))
    elif r.f == "exists":
        yield from _of_stat(path, answer, tree.stat(path))
    elif is_list(answer, 2):
        content, stat = answer
        if r.f == "getData":
            yield from _of_data(path, content, znode.data, stat)
        elif content != (names := tree.children(path)):
            yield from _of_children(path, content, names, stat)
        yield from _of_stat(path, stat, tree.stat(path))
    else:
        yield Difference(f"was answered {formatting.value(answer)}", [path], kind=FORM)


def of_update(r: Request, type_: str, value: Any, done: Applied) -> Iterator[Difference]:
    """How the answer to an update differs from what the tree has `done` with it."""
    if r.is_ok and done.code is None:
        if r.f == type_:
            yield from _of_result(type_, value, r.result, done.result)
    elif r.is_ok:
        at = f" (operation {done.failed})" if done.failed >= 0 else ""
        text = f"was acknowledged, when it had to be refused: {done.code}{at}"
        is_about_absence = done.code == "no-node"
        yield Difference(
            text, paths_of(type_, value), _zxids(r.result), is_about_absence=is_about_absence
        )
    elif r.code in BY_TREE and (how := _wrong_refusal(r, done)):
        is_about_absence = (r.code == "no-node") != (done.code == "no-node")
        yield Difference(
            f"was refused {how}", paths_of(type_, value), is_about_absence=is_about_absence
        )


def answered_parts(type_: str, value: Any, answer: Any) -> Iterator[tuple[str, Any, Any]]:
    """Type, value and answer of each operation of an update. An answer that is missing is None."""
    answers = iter([answer] if type_ != "multi" else answer if is_list(answer) else ())
    return ((f, part, next(answers, None)) for f, part in parts_of(type_, value))


def created_path(answer: Any) -> str | None:
    """The path that a create was told: alone, or beside a Stat."""
    first = answer[0] if is_list(answer) and answer else answer
    return first if isinstance(first, str) else None


def _wrong_refusal(r: Request, done: Applied) -> str | None:
    if done.code is None:
        return f"({r.code}), when nothing stood against it"
    if done.code != r.code and (done.code, r.code) != ("refused", "node-exists"):
        return f"with {r.code}, when it had to be {done.code}"
    index = failed_index(r.last.error)
    if done.failed >= 0 and index not in (None, done.failed):
        return f"for its operation {index}, when it had to be operation {done.failed}"
    return None


def _of_result(f: str, value: Any, answer: Any, right: Any) -> Iterator[Difference]:
    if f == "setData":
        yield from _of_stat(value[0], answer, right)
    elif f == "create":
        (path, stat), made = right, created_path(answer)
        if not (isinstance(answer, dict) or (is_list(answer, 2) and made is not None)):
            yield Difference(f"was answered {formatting.value(answer)}", [path], kind=FORM)
        if made not in (None, path):
            kind = NUMBER if "s" in flags_of(value) else ""
            yield Difference(f"made {made}, when it had to make {path}", [path], kind=kind)
        yield from _of_stat(path, answer[1] if is_list(answer, 2) else answer, stat)
    elif f == "multi" and is_list(answer, len(right)):
        for part, *pair in zip(value, answer, right, strict=True):
            yield from _of_result(part[0], part[1:], *pair)
    elif f == "multi":
        kind = "" if is_list(answer) else FORM
        yield Difference(f"was answered {formatting.value(answer)}", paths_of(f, value), kind=kind)


def _of_data(path: str, seen: Any, data: Any, stat: Any = None) -> Iterator[Difference]:
    if not is_same(seen, data):
        text = f"saw {formatting.value(seen)}, when it was {formatting.value(data)}"
        yield Difference(text, [path], _zxids(stat), DATA)


def _of_children(path: str, seen: Any, names: list[str], stat: Any) -> Iterator[Difference]:
    if not is_list(seen) or sorted(set(map(str, seen))) != list(seen):
        text = f"saw children {formatting.value(seen)}, which is no sorted list"
        yield Difference(text, [path], kind=CHILDREN)
    elif differing := sorted(set(seen) ^ set(names)):
        first, paths = differing[0], [path, *(child(path, name) for name in differing)]
        saw, was = ("saw", "was not") if first in seen else ("did not see", "was")
        text = f"{saw} child {first}, when that {was} there"
        yield Difference(text, paths, _zxids(stat), CHILDREN, is_about_absence=first not in seen)


def _of_stat(path: str, told: Any, right: Mapping[str, Any]) -> Iterator[Difference]:
    if not isinstance(told, dict):
        text = f"was answered {formatting.value(told)} in place of a Stat"
        yield Difference(text, [path], kind=FORM)
    elif told != right:
        for name, value in told.items():
            if name in right and not _may_be(name, value, right[name]):
                text = f"had {name} {_field(name, value)} of {path}, when it was "
                kind = CHILDREN if name in BY_CHILDREN else ""
                yield Difference(text + _field(name, right[name]), [path], _zxids(told), kind)


def _may_be(name: str, told: Any, right: Any) -> bool:
    """Whether a field of a Stat may be right. A time may be unknown, and so may the name of an
    owner: then the tree has a tuple for it."""
    if name != "ephemeralOwner":
        return told == right or (right is None and name in ("ctime", "mtime"))
    if told in (None, 0, "0x0"):
        return right is None
    return told == right or isinstance(right, tuple)


def _field(name: str, value: Any) -> str:
    return zxid(value) if name in ZXIDS and type(value) is int else formatting.value(value)


def _zxids(result: Any) -> list[int]:
    """The zxids that a reply's Stats name."""
    if isinstance(result, dict):
        return [result[name] for name in ZXIDS if type(result.get(name)) is int]
    return [z for one in result for z in _zxids(one)] if is_list(result) else []
