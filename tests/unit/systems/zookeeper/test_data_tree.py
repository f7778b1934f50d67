"""Tests for the znode tree: operations, error codes, atomic multis and size limits."""

from __future__ import annotations

from typing import Any

import pytest

from weaklink.systems.zookeeper.data_tree import MAX_DATA_BYTES, ZNODE_OVERHEAD_BYTES, DataTree
from weaklink.systems.zookeeper.message import (
    CheckVersion,
    Create,
    Delete,
    Exists,
    GetChildren,
    GetData,
    Multi,
    SetData,
    ZkFailure,
    ZkSuccess,
)

SIZE_LIMIT = 10_000


def make_tree(*ops: Any, limit: int = SIZE_LIMIT) -> DataTree:
    """Return a tree with `ops` applied at zxids 1, 2, ... and times 10, 20, ... ms."""
    znodes = DataTree(limit)
    for zxid, op in enumerate(ops, 1):
        assert isinstance(znodes.apply_write(op, zxid, 10 * zxid, "0x1"), ZkSuccess), op
    return znodes


def tree_state(znodes: DataTree) -> tuple[Any, ...]:
    """Return the state of a tree in a form that can be compared."""
    children = {path: dict(names) for path, names in znodes.children.items() if names}
    owned = {owner: dict(paths) for owner, paths in znodes.ephemerals.items() if paths}
    return dict(znodes.znodes), children, owned, znodes.size_bytes, znodes.digest


def stat(znodes: DataTree, path: str) -> Any:
    result = znodes.query(Exists(path))
    assert isinstance(result, ZkSuccess)
    return result.value


# Successful operations


def test_stat_of_a_znode_and_of_its_parent() -> None:
    znodes = make_tree(
        Create("/a"), Create("/a/b", "xy", "e"), SetData("/a/b", "xyz"), Create("/a/c")
    )
    child = stat(znodes, "/a/b")
    parent = stat(znodes, "/a")
    assert (child.czxid, child.mzxid, child.pzxid, child.version) == (2, 3, 2, 1)
    assert (child.ctime, child.mtime, child.ephemeralOwner, child.dataLength) == (20, 30, "0x1", 3)
    assert (parent.mzxid, parent.pzxid, parent.cversion, parent.numChildren) == (1, 4, 2, 2)
    assert parent.ephemeralOwner is None


def test_queries_return_data_and_sorted_children() -> None:
    znodes = make_tree(Create("/b", 1), Create("/a", 2))
    data = znodes.query(GetData("/b"))
    children = znodes.query(GetChildren("/"))
    assert isinstance(data, ZkSuccess) and data.value[0] == 1
    assert isinstance(children, ZkSuccess) and children.value[0] == ["a", "b"]
    assert znodes.query(Exists("/c")) == ZkSuccess(None)


def test_sequential_suffix_keeps_increasing_after_delete() -> None:
    znodes = make_tree(Create("/q-", flags="s"), Delete("/q-0000000000"))
    result = znodes.apply_write(Create("/q-", flags="s"), 3, 30, "0x1")
    assert isinstance(result, ZkSuccess) and result.value[0] == "/q-0000000001"


def test_changes_are_recorded_in_order() -> None:
    znodes = make_tree(Create("/a"))
    znodes.apply_write(Multi((Create("/a/b"), SetData("/a", 1), Delete("/a/b"))), 2, 20, "0x1")
    assert znodes.changes == [
        *(("created", "/a/b"), ("child", "/a"), ("changed", "/a")),
        *(("deleted", "/a/b"), ("child", "/a")),
    ]


def test_ephemerals_of_one_owner_are_deleted_at_one_zxid() -> None:
    znodes = make_tree(
        Create("/a"), Create("/a/b", flags="e"), Create("/c", flags="es"), Create("/d")
    )
    znodes.apply_write(Create("/e", flags="e"), 5, 50, "0x2")
    znodes.delete_ephemerals("0x1", 6)
    assert sorted(znodes.znodes) == ["/", "/a", "/d", "/e"]
    assert stat(znodes, "/a").pzxid == stat(znodes, "/").pzxid == 6
    assert znodes.ephemerals.get("0x1") is None


# Rejected operations

REJECTED_WRITES = [
    (Create("/x/y"), "NoNode"),
    (Create("/a"), "NodeExists"),
    (Create("/"), "NodeExists"),
    (Create("/e/x"), "NoChildrenForEphemerals"),
    (Create("a"), "BadArguments"),
    (Create("/a//b"), "BadArguments"),
    (Create("/a/"), "BadArguments"),
    (SetData("/x", 1), "NoNode"),
    (SetData("/a", 1, 4), "BadVersion"),
    (SetData("/e", 1, 0), "BadVersion"),
    (Delete("/x"), "NoNode"),
    (Delete("/a", 4), "BadVersion"),
    (Delete("/a"), "NotEmpty"),
    (Delete("/"), "BadArguments"),
    (Create("/b", "x" * (MAX_DATA_BYTES + 1)), "TooLarge"),
    (SetData("/a", "x" * (MAX_DATA_BYTES + 1)), "TooLarge"),
    (Create("/b", "x" * SIZE_LIMIT), "NoMemory"),
    (SetData("/a", "x" * SIZE_LIMIT), "NoMemory"),
]


def sample_tree() -> DataTree:
    """Return a tree with /a and /a/b at version 0, and an ephemeral /e at version 1."""
    return make_tree(Create("/a", 1), Create("/a/b"), Create("/e", flags="e"), SetData("/e", 2))


@pytest.mark.parametrize(("op", "error"), REJECTED_WRITES)
def test_rejected_write_changes_nothing(op: Any, error: str) -> None:
    znodes = sample_tree()
    before = tree_state(znodes)
    assert znodes.apply_write(op, 9, 90, "0x1") == ZkFailure(error)
    assert tree_state(znodes) == before and znodes.changes == []


@pytest.mark.parametrize(("op", "error"), [*REJECTED_WRITES, (CheckVersion("/a", 4), "BadVersion")])
def test_failed_multi_changes_nothing_and_names_the_failing_op(op: Any, error: str) -> None:
    znodes = sample_tree()
    before = tree_state(znodes)
    others = (SetData("/a/b", 2), Create("/n"), Create("/m", 1, "es"), Delete("/m0000000003"))
    assert znodes.apply_write(Multi((*others, op)), 9, 90, "0x1") == ZkFailure(error, len(others))
    assert tree_state(znodes) == before and znodes.changes == []


def test_multi_sees_its_own_writes() -> None:
    znodes = make_tree()
    ops = (Create("/a"), Create("/a/b"), SetData("/a", 1, 0), CheckVersion("/a", 1), Delete("/a/b"))
    result = znodes.apply_write(Multi(ops), 1, 10, "0x1")
    assert isinstance(result, ZkSuccess) and [v and type(v).__name__ for v in result.value] == [
        *("list", "list", "ZnodeStat"),
        *(None, None),
    ]
    assert {stat(znodes, p).czxid for p in ("/a",)} == {1} and stat(znodes, "/a").pzxid == 1


@pytest.mark.parametrize("query", [GetData("/x"), GetChildren("/x")])
def test_query_of_missing_or_invalid_path_is_rejected(query: Any) -> None:
    assert make_tree().query(query) == ZkFailure("NoNode")
    assert make_tree().query(type(query)("x")) == ZkFailure("BadArguments")


# Size limits


def test_one_megabyte_limit_counts_bytes_not_characters() -> None:
    znodes = make_tree(Create("/a", "x" * MAX_DATA_BYTES), limit=5 * MAX_DATA_BYTES)
    assert stat(znodes, "/a").dataLength == MAX_DATA_BYTES
    assert znodes.apply_write(SetData("/a", "é" * MAX_DATA_BYTES), 2, 20, "") == ZkFailure(
        "TooLarge"
    )


def test_multi_has_the_same_size_limit_as_one_znode() -> None:
    half = "x" * (MAX_DATA_BYTES // 2)
    creates = (Create("/a", half), Create("/b", half))
    assert isinstance(
        DataTree(5 * MAX_DATA_BYTES).apply_write(Multi(creates), 1, 10, ""), ZkSuccess
    )
    znodes = DataTree(5 * MAX_DATA_BYTES)
    before = tree_state(znodes)
    oversized = Multi((*creates, CheckVersion("/a"), Create("/c", "x")))
    assert znodes.apply_write(oversized, 1, 10, "") == ZkFailure("TooLarge", 3)
    assert tree_state(znodes) == before


def test_tree_size_limit_is_exact_and_delete_frees_space() -> None:
    limit = DataTree().size_bytes + 3 * (ZNODE_OVERHEAD_BYTES + 2)
    znodes = make_tree(Create("/a"), Create("/b"), Create("/c"), limit=limit)
    assert znodes.size_bytes == limit
    assert znodes.apply_write(SetData("/a", "x"), 4, 40, "") == ZkFailure("NoMemory")
    assert znodes.apply_write(Create("/d"), 4, 40, "") == ZkFailure("NoMemory")
    znodes.apply_write(Delete("/b"), 4, 40, "")
    assert isinstance(znodes.apply_write(Create("/d"), 5, 50, ""), ZkSuccess)
    assert isinstance(znodes.apply_write(SetData("/d", None), 6, 60, ""), ZkSuccess)


def test_digest_depends_on_tree_not_on_history() -> None:
    first = make_tree(Create("/a", 1), Create("/b", 2))
    second = make_tree(Create("/a", 1), Create("/b", 2))
    second.apply_write(Multi((Create("/c"), CheckVersion("/x"))), 3, 30, "0x1")
    assert first.digest == second.digest != make_tree(Create("/a", 1), Create("/b", 3)).digest
