"""The steps and messages of state machines as a driver records them, and their form as text."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from functools import cache, lru_cache
from itertools import islice
from typing import Any, get_args

from msgspec import Struct, structs

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.text import pluralize
from weaklink.harness.history.formatting import describe_call, describe_invocation, format_zxid
from weaklink.harness.history.history import Call
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import (
    CompleteOp,
    Effect,
    Message,
    RecordObservation,
    ReportState,
)
from weaklink.harness.recording.recording import MessageOutcome

# The kinds of input.
MESSAGE = "message"
TIMER = "timer"
START = "start"
INVOKE = "invoke"

MAX_ITEMS = 3  # How many items of a collection are shown.
MAX_NESTING = 5  # How many levels of nested structs are shown.
MAX_ALWAYS_RARE_CALLS = 9  # However short the run, a function with so few calls is listed.
# Display limits, in characters.
MAX_VALUE_WIDTH = 260
MAX_STRING_WIDTH = 60
MAX_BRIEF_WIDTH = 200
MAX_SUMMARY_WIDTH = 150
MAX_STATE_WIDTH = 40
MAX_STATE_FIELDS = 32
_SCALAR_TYPES = frozenset({str, int, bool, type(None)})
_CACHED_TEXTS = 10_000
_SUBSCRIPT = re.compile(r"\[.*?\]")  # The key in a field's name.


class CollectionSize(int):
    """The length of a collection in a state machine, recorded in place of its contents."""


class RecordedStep(Struct):
    """One call of a state machine.

    Attributes:
        input: The message, the timer's name, the stored records or the operation.
        source: The sender of the message.
        cause: The index of the step that sent the message.
        changes: The old and new value of each field that changed.
        functions: The state machine's functions that ran.
    """

    time: Nanos
    node: NodeId
    kind: str
    input: Any
    source: NodeId = ""
    cause: int | None = None
    effects: Sequence[Effect] = ()
    changes: Mapping[str, tuple[Any, Any]] = {}
    functions: Sequence[str] = ()

    @property
    def is_milestone(self) -> bool:
        """Whether the step starts a node, or reports its role or the cluster's members."""
        return self.kind == START or any(
            type(effect) is ReportState and effect.kind in ("role", "members")
            for effect in self.effects
        )


class RecordedMessage(Struct):
    """One copy of a message. See `MessageRecord` for the attributes that are not listed here.

    Attributes:
        payload: The message itself.
        receiving_step: The index of the step that handled it, if that step was recorded.
    """

    source: NodeId
    target: NodeId
    payload: Message
    sent: Nanos
    outcome: MessageOutcome = MessageOutcome.UNKNOWN
    received: Nanos | None = None
    reason: str = ""
    sending_step: int | None = None
    receiving_step: int | None = None


class ValueFormatter:
    """Formats messages, records and states on one line.

    Args:
        redact: Replaces the secrets in a string or an operation. It is applied before any text is
            shortened, because a part of a secret would not be recognized.
    """

    def __init__(self, redact: Callable[[Any], Any]) -> None:
        self.redact = redact
        self._format_scalar = lru_cache(_CACHED_TEXTS, typed=True)(self._shorten_scalar)

    def format(self, value: Any, max_width: int = MAX_VALUE_WIDTH, *, brief: bool = False) -> str:
        """Format a value, omitting fields with default values.

        If `brief`, the structs inside the value are abbreviated.

        >>> formatter = ValueFormatter(lambda text: text)
        >>> formatter.format(ReportState("sizes", {"n2": (1, 2, 3, 4, 5)}))
        'ReportState(kind=sizes, data={n2: [1, … 3 more, 5]})'
        >>> formatter.format({"b", "a"}), formatter.format(CollectionSize(2))
        ('{a, b}', '2 items')
        """
        if type(value) in _SCALAR_TYPES:  # The most common case.
            return self._format_scalar(value, min(max_width, MAX_STRING_WIDTH))
        for depth in (MAX_NESTING, 3, 2, 1):  # Show fewer levels until the text fits.
            if isinstance(value, Struct):
                fields = self._format_fields(_list_fields(value), depth, brief)
                text = f"{type(value).__name__}({fields})"
            else:
                text = self._format_nested(value, depth, brief)
            if len(text) <= max_width:
                break
        return _shorten(text, max_width)

    def format_message(self, message: Message) -> tuple[str, str]:
        """Return a message's type and its fields. An envelope has the type of its contents."""
        name = type(message).__name__
        if not isinstance(message, Struct):
            return name, self.format(message, MAX_BRIEF_WIDTH)
        # Long fields come last, so that shortening the text does not remove the others.
        fields = dict(
            sorted(_list_fields(message).items(), key=lambda item: _holds_struct(item[1]))
        )
        contents_field = _find_contents_field(type(message))
        if isinstance(fields.get(contents_field), Struct):
            contents = fields.pop(contents_field)
            inner = self._format_fields(_list_fields(contents), MAX_NESTING, brief=True)
            outer = self._format_fields(fields, MAX_NESTING, brief=True)
            text = f"{inner} in {name}({outer})".lstrip()
            name = type(contents).__name__
        else:
            text = self._format_fields(fields, MAX_NESTING, brief=True)
        return name, _shorten(text, MAX_BRIEF_WIDTH)

    def summarize(self, value: Any) -> str:
        """Format a message or a record for a picture, with those of its fields that fit.

        >>> ValueFormatter(lambda text: text).summarize(ReportState("role", {"n1": "x " * 99}))[:34]
        'ReportState(kind=role, data={n1: x'
        """
        if not isinstance(value, Struct):
            return f"({self.format(value, MAX_SUMMARY_WIDTH, brief=True)})"
        fields = _list_fields(value)
        contents_field = _find_contents_field(type(value))
        prefix = ""
        if isinstance(fields.get(contents_field), Struct):
            prefix = f"{self.summarize(fields.pop(contents_field))} in "
        texts = {
            name: f"{name}={self._format_nested(_name_zxid(name, item), MAX_NESTING, brief=True)}"
            for name, item in fields.items()
        }
        omitted = []
        while sum(len(text) + 2 for text in texts.values()) > MAX_SUMMARY_WIDTH:
            longest = max(texts, key=lambda name: len(texts[name]))
            del texts[longest]
            omitted = ["…"]
        text = ", ".join([*texts.values(), *omitted]).replace("… ", "…")
        return f"{prefix}{type(value).__name__}({text})"

    def format_state(self, fields: Mapping[str, object]) -> dict[str, str]:
        """Format the result of `NodeStateMachine.describe_state`."""
        return {
            self._format_scalar(name): self.format(value, MAX_STATE_WIDTH, brief=True)
            for name, value in islice(fields.items(), MAX_STATE_FIELDS)
        }

    def _shorten_scalar(self, value: object, max_width: int = MAX_STRING_WIDTH) -> str:
        return _shorten(self.redact(str(value)), max_width) or '""'

    def _format_fields(self, fields: Mapping[str, Any], depth: int, brief: bool) -> str:
        if depth <= 0:
            return "…"
        texts = [
            f"{name}={self._format_nested(_name_zxid(name, value), depth - 1, brief)}"
            for name, value in fields.items()
        ]
        return ", ".join(texts)

    def _format_nested(self, value: Any, depth: int, brief: bool) -> str:
        """Format a value, eliding long collections and structs below `depth` levels."""
        if type(value) in _SCALAR_TYPES:
            return self._format_scalar(value)

        def format_item(item: Any) -> str:
            return self._format_nested(item, depth - 1, brief)

        if isinstance(value, CollectionSize):
            return pluralize(value, "item")
        if isinstance(value, bytes):
            return f"{len(value)} bytes"
        if isinstance(value, (str, int, float)):
            return self._shorten_scalar(value)
        if isinstance(value, Struct):
            return self._format_struct(value, depth, brief)
        if isinstance(value, Mapping):
            shown = islice(value.items(), 2 * MAX_ITEMS)
            pairs = [f"{self.redact(str(key))}: {format_item(item)}" for key, item in shown]
            if len(value) > len(pairs):
                pairs.append(f"… {len(value) - len(pairs)} more")
            return "{" + ", ".join(pairs) + "}"
        if isinstance(value, (set, frozenset)):
            return "{" + ", ".join(sorted(map(format_item, value))) + "}"
        if not isinstance(value, (list, tuple)):
            return type(value).__name__
        if len(value) > MAX_ITEMS + 1 or (len(value) > 2 and isinstance(value[0], Struct)):
            return f"[{format_item(value[0])}, … {len(value) - 2} more, {format_item(value[-1])}]"
        return f"[{', '.join(map(format_item, value))}]"

    def _format_struct(self, value: Struct, depth: int, brief: bool) -> str:
        """Format a struct that is part of another value.

        The brief form of an envelope is its contents. That of a large struct, such as a log entry,
        has its first field and the structs in it. Only a tagged struct is named, since the others
        are the only type that their field can have.
        """
        name = type(value).__name__
        fields = _list_fields(value)
        if not brief:
            return f"{name}({self._format_fields(fields, depth, brief)})"
        contents = fields.get(_find_contents_field(type(value)))
        if isinstance(contents, Struct):
            return self._format_struct(contents, depth, brief)
        if value.__struct_config__.tag is None:
            name = ""
        if len(fields) <= MAX_ITEMS + 1 or depth <= 0:
            return f"{name}({self._format_fields(fields, depth, brief)})"
        shown = dict(islice(fields.items(), 1))
        shown.update((field, item) for field, item in fields.items() if _holds_struct(item))
        return f"{name}({self._format_fields(shown, depth, brief)}, …)"


class StepDescriber:
    """Describes the parts of a step, with what is unusual among `steps` first."""

    def __init__(self, steps: Sequence[RecordedStep], formatter: ValueFormatter) -> None:
        self.formatter = formatter
        self._step_count = count_inspected_steps(steps)
        self._call_counts = count_function_calls(steps)
        self._change_counts = Counter(
            _remove_subscripts(name) for step in steps for name in step.changes
        )
        self._field_texts: dict[tuple[str, int, int], str] = {}
        self._invocations = {step.input.index: step.input for step in steps if step.kind == INVOKE}

    def describe_input(self, step: RecordedStep, *, brief: bool = False) -> str:
        """Describe what triggered a step: a message, timer, operation or start."""
        formatter = self.formatter
        if step.kind == MESSAGE:
            return f"gets {formatter.format(step.input, brief=brief)} from {step.source}"
        if step.kind == TIMER:
            return f"timer '{formatter.format(step.input)}' fires"
        if step.kind == INVOKE:
            return f"begins {describe_invocation(formatter.redact(step.input)).request_text}"
        if not step.input:
            return "starts with an empty disk"
        last = {type(record): record for record in step.input}
        kinds = ", ".join(formatter.format(record, 160, brief=brief) for record in last.values())
        return f"starts from its disk, whose last records are {kinds}"

    def describe_client_effect(self, effect: CompleteOp | RecordObservation) -> str:
        """Describe a client's completion of an operation, or its observation."""
        redact = self.formatter.redact
        if isinstance(effect, RecordObservation):
            return f"sees {describe_invocation(redact(effect.op)).request_text}"
        invocation = self._invocations.get(effect.op.index, effect.op)
        phrase = describe_call(Call(redact(invocation), redact(effect.op)))
        return f"completes {phrase.request_text}, which {phrase.outcome}".rstrip(",")

    def describe_report(self, report: ReportState) -> str:
        """Describe an entry of a node's log."""
        return f"logs {self.formatter.format(report.kind)} {self.formatter.format(report.data)}"

    def describe_changes(self, step: RecordedStep, limit: int, width: int) -> tuple[str, ...]:
        """Describe about `limit` changed fields, with values of at most `width` characters."""

        def priority(name: str) -> tuple[bool, int]:
            is_detail = "[" in name or name.count(".") > 2
            return is_detail, self._change_counts[_remove_subscripts(name)]

        def describe(name: str) -> str:
            old, new = (self._format_field(name, value, width) for value in step.changes[name])
            return f"{_shorten(self.formatter.redact(name), MAX_BRIEF_WIDTH)} {old} → {new}"

        return truncate_list(sorted(step.changes, key=priority), limit, describe)

    def _format_field(self, name: str, value: Any, width: int) -> str:
        """Format a field's value only once, although the next change begins with it too."""
        key = name, id(value), width
        if key not in self._field_texts:
            self._field_texts[key] = self.formatter.format(_name_zxid(name, value), width)
        return self._field_texts[key]

    def list_functions(self, step: RecordedStep, limit: int, fraction: float) -> tuple[str, ...]:
        """List up to `limit` functions of a step that ran in at most `fraction` of all steps."""
        rarest = sorted(step.functions, key=self._call_counts.__getitem__)[:limit]
        max_calls = max(fraction * self._step_count, MAX_ALWAYS_RARE_CALLS)
        return tuple(
            name
            for name in step.functions
            if name in rarest and self._call_counts[name] <= max_calls
        )


def count_function_calls(steps: Sequence[RecordedStep]) -> Counter[str]:
    """Count the steps in which each function ran."""
    return Counter(function for step in steps for function in step.functions)


def count_inspected_steps(steps: Sequence[RecordedStep]) -> int:
    """Count the steps whose functions are known."""
    return sum(1 for step in steps if step.functions)


def truncate_list(
    items: Sequence[str], limit: int, describe: Callable[[str], str] = str
) -> tuple[str, ...]:
    """Describe the first `limit` items, and replace two or more others with "and N more"."""
    omitted = len(items) - limit
    if omitted > 1:
        return *map(describe, items[:limit]), f"and {omitted} more"
    return tuple(map(describe, items))


@lru_cache(_CACHED_TEXTS)
def _remove_subscripts(field: str) -> str:
    return _SUBSCRIPT.sub("", field)


def _name_zxid(field: str, value: Any) -> Any:
    """Return a field's value, or a text such as "1:30" if it is a ZooKeeper transaction ID."""
    is_zxid = type(value) is int and value > 0 and field.endswith(("zxid", "position"))
    return format_zxid(value) if is_zxid else value


def _shorten(text: str, max_width: int) -> str:
    return text if len(text) <= max_width else text[: max_width - 1] + "…"


def _list_fields(value: Struct) -> dict[str, Any]:
    """Return the fields of a struct that differ from their defaults."""
    defaults = _find_defaults(type(value))
    fields = structs.asdict(value)
    return {name: item for name, item in fields.items() if defaults.get(name, ...) != item}


@cache
def _find_defaults(struct_type: type[Struct]) -> dict[str, Any]:
    names = reversed(struct_type.__struct_fields__)
    return dict(zip(names, reversed(struct_type.__struct_defaults__), strict=False))


def _holds_struct(value: Any) -> bool:
    if isinstance(value, (list, tuple)) and value:
        return isinstance(value[0], Struct)
    return isinstance(value, Struct)


@cache
def _find_contents_field(struct_type: type[Struct]) -> str:
    """Return the field that makes a type an envelope, or "". Its type is a union of structs."""
    try:
        fields = structs.fields(struct_type)
    except NameError:  # An annotation names a type that only a type checker imports.
        return ""
    for field in fields:
        members = get_args(field.type)
        if len(members) > 1 and all(hasattr(member, "__struct_fields__") for member in members):
            return field.name
    return ""
