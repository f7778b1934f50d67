"""Split the dumps of a cluster into the entries of each case."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping
from typing import Any

from msgspec import json, to_builtins

from weaklink.harness.history.node_state import NodeId, NodeState
from weaklink.harness.interfaces.same_state import CASE, Entries

# The numbers of cases have nine digits, so that they fit 32 bits, and resemble no other data.
FIRST_CASE_NUMBER = 730_000_000
_NUMBER = re.compile(r"(?<!\d)7\d{8}(?!\d)")

Copies = dict[NodeId, dict[int, Entries]]  # What each node has of each case.


def split_dump(dump: Any, numbers: Collection[int]) -> dict[int, dict[str, Any]]:
    """Return the entries of those cases that have any.

    An entry is a member of a mapping whose name contains a case's number, or else the elements of
    a list that have the number in one of their own fields.

    >>> split_dump({"users": {"u730000001": 5}, "rows": [[730000001, "x"]]}, [730000001])
    {730000001: {'rows': [[730000001, 'x']], 'users/u{case}': 5}}
    """
    entries: dict[int, dict[str, Any]] = {}

    def find_numbers(text: str) -> list[int]:
        return [number for number in map(int, _NUMBER.findall(text)) if number in numbers]

    def visit(value: Any, path: str) -> None:
        if isinstance(value, dict):
            for name, member in value.items():
                member_path = f"{path}/{name}" if path else name
                owners = find_numbers(name)
                for number in owners:
                    own_path = member_path.replace(str(number), CASE)
                    entries.setdefault(number, {})[own_path] = member
                if not owners:
                    visit(member, member_path)
        elif isinstance(value, list):
            for element in value:
                owners = find_numbers(" ".join(map(str, _list_own_fields(element))))
                for number in dict.fromkeys(owners):
                    entries.setdefault(number, {}).setdefault(path or "dump", []).append(element)
                if not owners:
                    visit(element, path)

    builtins = to_builtins(dump, str_keys=True, order="deterministic")
    visit(json.decode(json.encode(builtins)), "")  # This also turns tuples into lists.
    return entries


def _list_own_fields(element: Any) -> Iterator[Any]:
    fields = [element]
    if isinstance(element, dict):
        fields = list(element.values())
    elif isinstance(element, list):
        fields = element
    return (field for field in fields if not isinstance(field, dict | list))


def split_states(states: Mapping[NodeId, NodeState], numbers: Collection[int]) -> Copies:
    """Return each node's entries, completed by those of one node from each other replica group.

    A case may thus span shards, and move between them. If several groups have different entries at
    one path, the later ones get their group's name, so that none hides another.
    """
    dumps = {state.digest: state.state for state in states.values()}
    by_digest = {digest: split_dump(dump, numbers) for digest, dump in dumps.items()}
    first_nodes: dict[str, NodeId] = {}
    for node, state in states.items():
        first_nodes.setdefault(state.group, node)

    copies: Copies = {}
    for node, state in states.items():
        cases: dict[int, Entries] = {}
        for group, source in {**first_nodes, state.group: node}.items():
            for number, entries in by_digest[states[source].digest].items():
                cases[number] = _merge_entries(cases.get(number, {}), entries, group)
        copies[node] = cases
    return copies


def _merge_entries(earlier: Entries, entries: Entries, group: str) -> Entries:
    merged = dict(earlier)
    for path, entry in entries.items():
        if merged.setdefault(path, entry) != entry:
            merged[f"{path} in {group}"] = entry
    return merged


def list_changed_paths(expected: Entries, actual: Entries) -> list[str]:
    """Return the paths of the entries that differ, or that only one side has."""
    changed = set(expected.keys() ^ actual.keys())
    for path in expected.keys() & actual.keys():
        if json.encode(expected[path]) != json.encode(actual[path]):
            changed.add(path)
    return sorted(changed)
