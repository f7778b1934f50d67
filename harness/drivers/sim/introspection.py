"""Find out which attributes a state machine changes in a step, and which functions it runs."""

from __future__ import annotations

import sys
from array import array
from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from random import Random
from types import CodeType, FrameType, NoneType
from typing import Any

from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.recording.recorded_steps import CollectionSize, RecordedStep

MAX_FIELD_DEPTH = 4  # How deeply nested fields are compared.
MAX_COMPARED_ITEMS = 12  # Larger collections are compared by length only.
_IMMUTABLE_TYPES = (int, str, float, bytes, tuple, frozenset)
_COMMON_IMMUTABLE_TYPES = frozenset({*_IMMUTABLE_TYPES, bool, NoneType})
_COUNTED_TYPES = (list, deque, array, set)

FieldSnapshot = dict[str, Any]  # Values by field path, such as ".raft.log.base".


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
    """Return a state machine's fields by path, in a form that is cheap to compare.

    Lists and large collections are represented by their length.
    """
    fields: FieldSnapshot = {}
    visited = {id(machine)}
    queue = deque([("", machine, 0)] if machine is not None else [])
    while queue:
        path, obj, depth = queue.popleft()
        is_dict = type(obj) is dict
        for name, value in _list_attributes(obj):
            field_path = f"{path}[{name}]" if is_dict else f"{path}.{name}"
            if type(value) in _COMMON_IMMUTABLE_TYPES:  # A shortcut for most fields.
                fields[field_path] = value
            elif callable(value):
                continue
            elif isinstance(value, _IMMUTABLE_TYPES):
                fields[field_path] = value
            elif isinstance(value, Struct) and value.__struct_config__.frozen:
                fields[field_path] = value
            elif isinstance(value, set) and len(value) <= MAX_COMPARED_ITEMS:
                fields[field_path] = frozenset(value)
            elif isinstance(value, _COUNTED_TYPES):
                fields[field_path] = CollectionSize(len(value))
            elif isinstance(value, dict) and (
                len(value) > MAX_COMPARED_ITEMS or depth >= MAX_FIELD_DEPTH
            ):
                fields[field_path] = CollectionSize(len(value))
            elif depth < MAX_FIELD_DEPTH and id(value) not in visited:
                visited.add(id(value))
                queue.append((field_path, value, depth + 1))
    return fields


def _list_attributes(obj: Any) -> Iterable[tuple[Any, Any]]:
    """Return the `(name, value)` pairs of an object's attributes, or the items of a dict."""
    if isinstance(obj, dict):
        return obj.items()
    if isinstance(obj, Random):
        return ()
    if hasattr(obj, "__dict__") and not isinstance(obj, Struct):  # A struct's has only caches.
        return list(vars(obj).items())
    names = getattr(obj, "__struct_fields__", None) or getattr(obj, "__slots__", ())
    return [(name, getattr(obj, name, None)) for name in names]


def diff_fields(
    before: FieldSnapshot, after: FieldSnapshot, now: Nanos
) -> dict[str, tuple[Any, Any]]:
    """Return `{field name: (old, new)}` for the fields that differ between two snapshots.

    A field whose new value equals `now` is omitted, because such a field is only a timestamp.
    """
    changes = {}
    for name, new in (dict.fromkeys(before) | after).items():
        old = before.get(name)
        if old is not new and old != new and (new != now or not now):
            changes[name.removeprefix(".")] = (old, new)
    return changes
