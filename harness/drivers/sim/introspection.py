"""Find out which attributes a state machine changes in a step, and which functions it runs."""

from __future__ import annotations

import sys
from array import array
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from random import Random
from types import CodeType, FrameType, NoneType
from typing import Any

from msgspec import Struct, structs

from weaklink.harness.base.durations import Nanos
from weaklink.harness.recording.recorded_steps import CollectionSize, RecordedStep

MAX_FIELD_DEPTH = 4  # How deeply nested fields are compared.
MAX_COMPARED_ITEMS = 12  # Larger collections are compared by length only.
_IMMUTABLE_TYPES = (int, str, float, bytes, tuple, frozenset)
_COMMON_IMMUTABLE_TYPES = frozenset({*_IMMUTABLE_TYPES, bool, NoneType})

# The kinds of values. The members of an enum take several times longer to look up.
_IGNORED = "ignored"
_IMMUTABLE = "immutable"
_SET = "set"
_SEQUENCE = "sequence"
_DICT = "dict"
_OBJECT = "object"

# The fields of each part, by its path, such as ".raft.log", and whether it is a dict.
FieldSnapshot = dict[tuple[str, bool], dict[Any, Any]]


class FunctionProfiler:
    """Lists the system's functions that run in a step."""

    def __init__(self) -> None:
        self._names: dict[CodeType, str] = {}

    @contextmanager
    def profile(self, step: RecordedStep) -> Iterator[None]:
        """Set `step.functions` to the functions that run in this context, even if one raises."""
        called: dict[str, None] = {}
        names = self._names

        def record_call(frame: FrameType, event: str, _: Any) -> None:
            if event == "call":
                name = names.get(frame.f_code)
                if name is None:
                    name = _system_function_name(frame)
                    names[frame.f_code] = name
                called[name] = None

        old_profiler = sys.getprofile()
        sys.setprofile(record_call)
        try:
            yield
        finally:
            sys.setprofile(old_profiler)
            step.functions = [name for name in called if name]


def _system_function_name(frame: FrameType) -> str:
    """Return the qualified name of the function that `frame` runs, for display in a trace.

    Returns "" for a function that traces omit: library and harness code, lambdas, nested functions,
    dunder methods and properties.
    """
    code = frame.f_code
    module = str(frame.f_globals.get("__name__"))
    is_library = module.startswith("weaklink.harness.") or "site-packages" in code.co_filename
    is_library = is_library and not module.startswith(("weaklink.systems.", "weaklink.workloads."))
    if is_library or module.partition(".")[0] in sys.stdlib_module_names or "<" in code.co_qualname:
        return ""
    owner = frame.f_globals.get(code.co_qualname.partition(".")[0])
    is_trivial = code.co_name.startswith("__") or isinstance(
        getattr(owner, code.co_name, None), property
    )
    return "" if is_trivial else code.co_qualname


def snapshot_fields(machine: Any) -> FieldSnapshot:
    """Return the fields of a state machine and of its parts, in a form that is cheap to compare.

    Lists and large collections are represented by their length.
    """
    snapshot: FieldSnapshot = {}
    visited = {id(machine)}
    queue = deque([("", machine, 0)] if machine is not None else [])
    while queue:
        path, obj, depth = queue.popleft()
        is_dict = type(obj) is dict
        fields = _copy_attributes(obj)
        snapshot[path, is_dict] = fields
        for name in [name for name in fields if type(fields[name]) not in _COMMON_IMMUTABLE_TYPES]:
            value = fields[name]
            kind = _classify(type(value))  # type: ignore[arg-type]
            if kind is _IMMUTABLE:
                continue
            if kind is _SET and len(value) <= MAX_COMPARED_ITEMS:
                fields[name] = frozenset(value)
            elif kind is _SET or kind is _SEQUENCE:
                fields[name] = CollectionSize(len(value))
            elif kind is _DICT and (len(value) > MAX_COMPARED_ITEMS or depth >= MAX_FIELD_DEPTH):
                fields[name] = CollectionSize(len(value))
            else:
                del fields[name]
                if kind is not _IGNORED and depth < MAX_FIELD_DEPTH and id(value) not in visited:
                    visited.add(id(value))
                    queue.append((_join_path(path, is_dict, name), value, depth + 1))
    return snapshot


@cache
def _classify(value_type: type) -> str:
    """Return how the values of a type are compared."""
    if "__call__" in dir(value_type) or issubclass(value_type, Random):
        return _IGNORED
    if issubclass(value_type, _IMMUTABLE_TYPES):
        return _IMMUTABLE
    if issubclass(value_type, Struct) and value_type.__struct_config__.frozen:
        return _IMMUTABLE
    if issubclass(value_type, set):
        return _SET
    if issubclass(value_type, (list, deque, array)):
        return _SEQUENCE
    return _DICT if issubclass(value_type, dict) else _OBJECT


def _copy_attributes(obj: Any) -> dict[Any, Any]:
    """Return an object's attributes by name, or a copy of a dict."""
    if isinstance(obj, dict):
        return dict(obj)
    if isinstance(obj, Struct):  # Its `__dict__` has only caches.
        return structs.asdict(obj)
    if hasattr(obj, "__dict__"):
        return dict(vars(obj))
    return {name: getattr(obj, name, None) for name in getattr(obj, "__slots__", ())}


def _join_path(path: str, is_dict: bool, name: Any) -> str:
    return f"{path}[{name}]" if is_dict else f"{path}.{name}"


def diff_fields(
    before: FieldSnapshot, after: FieldSnapshot, now: Nanos
) -> dict[str, tuple[Any, Any]]:
    """Return `{field path: (old, new)}` for the fields that differ between two snapshots.

    A field whose new value equals `now` is omitted, because such a field is only a timestamp.
    """
    changes = {}
    for part in before | after:
        old_fields = before.get(part, {})
        new_fields = after.get(part, {})
        if old_fields == new_fields:
            continue
        for name in old_fields | new_fields:
            old = old_fields.get(name)
            new = new_fields.get(name)
            if old is not new and old != new and (new != now or not now):
                changes[_join_path(*part, name).removeprefix(".")] = (old, new)
    return changes
