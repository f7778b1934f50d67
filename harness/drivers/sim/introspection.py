"""Find out which attributes a state machine changes in a step, and which functions it runs."""

from __future__ import annotations

import sys
from array import array
from collections import deque
from collections.abc import Callable
from functools import cache
from operator import is_
from random import Random
from types import CodeType, FrameType, NoneType
from typing import Any, TypeVar

from msgspec import Struct, structs

from weaklink.harness.base.durations import Nanos
from weaklink.harness.recording.recorded_steps import CollectionSize, RecordedStep

T = TypeVar("T")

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

_PartId = tuple[str, bool]  # A part's path, such as ".raft.log", and whether it is a dict.


class FunctionProfiler:
    """Lists the system's functions that run in a step."""

    def __init__(self) -> None:
        self._names: dict[int, str] = {}  # By the identity of the code, which is slow to hash.
        self._codes: list[CodeType] = []  # Keeps those identities from being reused.

    def run(self, step: RecordedStep, function: Callable[..., T], *arguments: Any) -> T:
        """Call `function`, and set `step.functions` to those that ran, even if one raises."""
        called: dict[str, None] = {}
        names = self._names

        def record_call(frame: FrameType, _event: str, _argument: Any) -> None:
            frame.f_trace_lines = False
            name = names.get(id(frame.f_code))
            if name is None:
                name = _system_function_name(frame)
                names[id(frame.f_code)] = name
                self._codes.append(frame.f_code)
            called[name] = None

        old_tracer = sys.gettrace()
        sys.settrace(record_call)  # Unlike a profiler, this sees no returns or built-in functions.
        try:
            return function(*arguments)
        finally:
            sys.settrace(old_tracer)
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


class _Part:
    """The fields of one object or dict in a state machine, at one moment.

    Attributes:
        fields: The comparable values. Lists and large collections are represented by their length.
        children: The ID and the object of each field that is a part itself.
    """

    def __init__(self, part_id: _PartId, attributes: dict[Any, Any], depth: int) -> None:
        self.fields = fields = dict(attributes)
        self.children: list[tuple[_PartId, Any]] = []
        self._depth = depth
        self._names = list(attributes)
        self._values = list(attributes.values())
        self._collections: list[Any] = []
        self._small_sets: list[set[Any]] = []
        self._set_contents: list[frozenset[Any]] = []
        for name, value in attributes.items():
            if type(value) in _COMMON_IMMUTABLE_TYPES:
                continue
            kind = _classify(type(value))  # type: ignore[arg-type]
            if kind is _IMMUTABLE:
                continue
            if kind is not _OBJECT and kind is not _IGNORED:
                self._collections.append(value)
            if kind is _SET and len(value) <= MAX_COMPARED_ITEMS:
                fields[name] = frozenset(value)
                self._small_sets.append(value)
                self._set_contents.append(fields[name])
            elif kind is _SET or kind is _SEQUENCE:
                fields[name] = CollectionSize(len(value))
            elif kind is _DICT and (len(value) > MAX_COMPARED_ITEMS or depth >= MAX_FIELD_DEPTH):
                fields[name] = CollectionSize(len(value))
            else:
                del fields[name]
                if kind is not _IGNORED and depth < MAX_FIELD_DEPTH:
                    child_id = _join_path(*part_id, name), type(value) is dict
                    self.children.append((child_id, value))
        self._sizes = list(map(len, self._collections))

    def is_current(self, attributes: dict[Any, Any], depth: int) -> bool:
        """Return whether these attributes have the same `fields` and `children`."""
        if not all(map(is_, attributes.values(), self._values)) or list(attributes) != self._names:
            return False
        if self._collections and list(map(len, self._collections)) != self._sizes:
            return False
        return self._small_sets == self._set_contents and depth == self._depth


FieldSnapshot = dict[_PartId, _Part]
_EMPTY_DICT = _Part(("", True), {}, 0)  # About half of all parts are this.


def snapshot_fields(machine: Any, earlier: FieldSnapshot) -> FieldSnapshot:
    """Return the parts of a state machine, in a form that is cheap to compare.

    A step changes few parts, so the others are taken from an `earlier` snapshot.
    """
    snapshot: FieldSnapshot = {}
    visited = set()
    level = [(("", False), machine)] if machine is not None else []
    for depth in range(MAX_FIELD_DEPTH + 1):
        children = []
        for part_id, obj in level:
            is_dict = type(obj) is dict
            if is_dict and not obj:
                snapshot[part_id] = _EMPTY_DICT
                continue
            if id(obj) in visited:
                continue
            visited.add(id(obj))
            attributes = obj if is_dict else _get_attributes(obj)
            part = earlier.get(part_id)
            if part is None or not part.is_current(attributes, depth):
                part = _Part(part_id, attributes, depth)
            snapshot[part_id] = part
            children += part.children
        level = children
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


def _get_attributes(obj: Any) -> dict[Any, Any]:
    """Return an object's attributes by name, or a dict itself."""
    if isinstance(obj, dict):
        return obj
    if isinstance(obj, Struct):  # Its `__dict__` has only caches.
        return structs.asdict(obj)
    if hasattr(obj, "__dict__"):
        attributes: dict[str, Any] = vars(obj)
        return attributes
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
    for part_id in before | after:
        old_part = before.get(part_id)
        new_part = after.get(part_id)
        if old_part is new_part:
            continue
        old_fields = old_part.fields if old_part else {}
        new_fields = new_part.fields if new_part else {}
        for name in old_fields | new_fields:
            old = old_fields.get(name)
            new = new_fields.get(name)
            if old is not new and old != new and (new != now or not now):
                changes[_join_path(*part_id, name).removeprefix(".")] = (old, new)
    return changes
