"""Format operations and their values for the terminal, plots and pages.

Sentences and plot labels are both derived from the result of `describe_call`. To support a new kind
of operation, change only `_describe_request` and `_describe_outcome`.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import Any

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos, format_duration, format_precise_time
from weaklink.harness.base.text import (
    join_truncated,
    pluralize,
    sanitize_line,
    strip_control_chars,
    truncate_end,
)
from weaklink.harness.history.history import Call
from weaklink.harness.history.op import Op
from weaklink.harness.history.values import FrozenMap, to_json_data

READ_OPS = ("read", "get")
REMOVAL_OPS = ("dequeue", "pop", "extract-min")  # These remove the value that they return.
# For these operations, None is a meaningful result.
QUERY_OPS = (*READ_OPS, *REMOVAL_OPS, "receive", "contains", "generate", "exists")
# If these return more than the written value, it is a version or a token.
WRITE_OPS = ("write", "put", "cas")
ZNODE_OPS = ("create", "delete", "setData", "check", "exists", "getData", "getChildren")
_CREATE_FLAGS = {"e": "(ephemeral)", "s": "(sequential)", "es": "(ephemeral, sequential)"}
MAX_MICRO_OPS = 12  # The limit for describing a transaction in a sentence.
_JSON_ENCODER = json.JSONEncoder(ensure_ascii=False)


class UnquotedText(str):
    """A string that is displayed without quotes, such as a name or a path."""


class PhraseTemplate(Struct, frozen=True):
    """A phrase with a long form for sentences and a short form for labels.

    Attributes:
        long: The format string for sentences.
        short: The format string for labels.
        values: The values of the placeholders.
        parts: The micro-operations of a transaction, which together fill the first placeholder.
    """

    long: str
    short: str
    values: Sequence[Any] = ()
    parts: Sequence[PhraseTemplate] = ()

    def __str__(self) -> str:
        parts = [join_truncated(map(str, self.parts), MAX_MICRO_OPS)] if self.parts else []
        return self.long.format(*parts, *map(format_value, self.values))

    def format_label(self, max_width: int, max_parts: int) -> str:
        """Format the phrase as a short plot label, such as "write 7".

        Each value is cut to `max_width` characters, and a transaction to `max_parts` steps.
        """
        texts = [format_unquoted(item, max_width) for item in self.values]
        if self.parts:
            labels = [part.format_label(max_width - 4, max_parts) for part in self.parts]
            texts.insert(0, join_truncated(labels, max_parts))
        return self.short.format(*texts)


class CallDescription(Struct, frozen=True):
    """The parts of a description of one operation.

    Attributes:
        request: What the client requested.
        key: The key, or UNSET.
        actor: The process, and the node that served it if known.
        outcome: How the operation ended.
        end_time: The completion time. None if the outcome is unknown or the history has no times.
    """

    request: PhraseTemplate
    key: Any
    actor: str
    outcome: PhraseTemplate
    end_time: Nanos | None

    @property
    def request_text(self) -> str:
        """The request and its key, such as "write 7 of key 2"."""
        return str(self.request) + (
            "" if self.key is UNSET else f" of key {format_value(self.key)}"
        )

    def __str__(self) -> str:
        return f"{self.request_text} by {self.actor}"

    @property
    def full_text(self) -> str:
        """The whole description, such as "write 7 by process 1 was acknowledged at 5 ms"."""
        time_suffix = "" if self.end_time is None else f" at {format_duration(self.end_time)}"
        return f"{self} {self.outcome}{time_suffix}"

    def format_label(self, max_width: int = 28, max_parts: int = 3) -> str:
        """Format the request and its outcome as a short label; see `format_call_label`."""
        request = self.request.format_label(max_width, max_parts)
        outcome = self.outcome.format_label(max_width, max_parts)
        return f"{request} {outcome}".rstrip()


def describe_call(call: Call, is_timed: bool = True) -> CallDescription:
    """Describe an operation, as in "write 7 by process 1 through n2 was acknowledged at 5 ms".

    If `is_timed` is false, the history has no real times, so the time is omitted.
    """
    op = call.invoke
    is_determinate = not call.is_indeterminate
    committed = _describe_transaction(op.f, call.result, has_results=True) if call.is_ok else None
    if op.value == {} and op.f not in QUERY_OPS and isinstance(call.result, Mapping):
        # A custom operation may get all its fields while it runs, as one in Python does.
        call = Call(replace(op, value=call.result), call.completion)
    request = committed or _describe_request(op.f, call.invoke.value)
    node_suffix = f" through {call.served_by}" if call.served_by and is_determinate else ""
    return CallDescription(
        request,
        UNSET if request.parts else op.key,
        format_client(op) + node_suffix,
        PhraseTemplate("was committed", "✓") if committed else _describe_outcome(call),
        call.end_time if is_timed and is_determinate else None,
    )


def describe_invocation(op: Op) -> CallDescription:
    """Describe an operation from its invocation alone."""
    return describe_call(Call(op, None))


def format_call_label(call: Call, max_width: int = 28, max_parts: int = 3) -> str:
    """Format a short label, such as "write 7 ✓", "read → 4", "cas 3→5 ✗ saw 4" or "write 7 ?".

    ✓ means that the operation took effect, ✗ that it failed, and ? that its outcome is unknown.
    `max_width` limits the characters of each value, and `max_parts` limits how many steps of a
    transaction are shown.
    """
    return describe_call(call).format_label(max_width, max_parts)


def format_client(invocation: Op) -> str:
    """Name the client of an invocation: "process 3", or "client C1" if the user has named it."""
    if invocation.process_name is UNSET:
        return f"process {invocation.process}"
    return f"client {format_unquoted(invocation.process_name)}"


def format_route(*calls: Call) -> str:
    """Format the process of these calls and the nodes that served them: "process 3 → n2"."""
    nodes = list(dict.fromkeys(node for call in calls if (node := call.served_by)))
    targets = ", ".join(nodes) if len(nodes) < 3 else pluralize(len(nodes), "node")
    return format_client(calls[0].invoke) + (f" → {targets}" if nodes else "")


def _describe_request(f: str, argument: Any) -> PhraseTemplate:
    """Return a phrase for what the operation `f` requested, such as "cas 3 -> 5"."""
    if f == "cas" and _is_list(argument, 2, 2):
        return PhraseTemplate("cas {} -> {}", "cas {}→{}", argument)
    if f == "multi" and _is_list(argument) and all(_is_list(part, 2) for part in argument):
        return PhraseTemplate(
            "multi ({})",
            "multi ({})",
            parts=[_describe_request(str(part[0]), part[1:]) for part in argument],
        )
    match f, argument:
        case "send", [["send", key, message]]:
            return PhraseTemplate("send {} to log {}", "send {} to log {}", (message, key))
        case "poll", [["poll"]]:
            return _describe_generic_op(f)
        case "enter" | "compute" | "leave", [int(round_number), int(participant)]:
            template = "{} (round {}, participant {})"
            return PhraseTemplate(template, template, (UnquotedText(f), round_number, participant))
        case "transfer", {"from": source, "to": target, "amount": amount}:
            template = "transfer {} from {} to {}"
            return PhraseTemplate(template, template, (amount, source, target))
        case "increment", int() | float():
            return PhraseTemplate("increment {}", "increment by {}", (argument,))
        case "insert", [key, [int(), None] | [None, int()] as row_ids]:  # Adya's write skew.
            template = "insert key {} into table {}"
            return PhraseTemplate(template, template, (key, 2 if row_ids[0] is None else 1))
    path, *rest = argument if _is_list(argument) else [argument]
    if f in ZNODE_OPS and isinstance(path, str) and path.startswith("/"):
        return _describe_znode_op(f, path, rest)
    has_fields = isinstance(argument, dict) and argument  # As a custom operation of any name has.
    if (f in READ_OPS and not has_fields) or (argument in (None, {}) and f not in WRITE_OPS):
        return _describe_generic_op(f)
    return _describe_transaction(f, argument) or _describe_generic_op(
        f, UnquotedText("null") if argument is None else argument
    )


def _describe_generic_op(f: Any, *values: Any) -> PhraseTemplate:
    """Return a phrase with the operation name `f` and then its values, such as "write 7"."""
    template = "{}" + " {}" * len(values)
    return PhraseTemplate(template, template, (UnquotedText(f), *values))


def _describe_transaction(
    f: str, parts: Any, *, has_results: bool = False
) -> PhraseTemplate | None:
    """Return a phrase that lists a transaction's reads and writes, or None if it is not one."""
    if f != "txn" or not _is_list(parts):
        return None
    log_steps = [step for part in parts if (step := _describe_log_step(part))]
    if len(log_steps) == len(parts):
        return PhraseTemplate("txn ({})", "{}", parts=log_steps)
    if not all(_is_list(part, 3, 3) for part in parts):
        return None
    rows = [_describe_micro_op(f, key, value, has_results) for f, key, value in parts]
    return PhraseTemplate("txn ({})", "{}", parts=rows)


def _describe_micro_op(f: Any, key: Any, value: Any, has_result: bool) -> PhraseTemplate:
    """Return a phrase for a step of a transaction. Only its label is in words."""
    phrase = _describe_generic_op(f, key, value)
    match f:
        case "r":
            long = "{} {}" if value is None else phrase.long
            is_known = has_result or value is not None
            short = "read key {1} → {2}" if is_known else "read key {1}"
            return replace(phrase, long=long, short=short)
        case "w":
            return replace(phrase, short="write {2} to key {1}")
        case "append":
            return replace(phrase, short="append {2} to key {1}")
        case "d":
            return replace(phrase, long="{} {}", short="delete key {1}")
    return phrase


def _describe_log_step(step: Any) -> PhraseTemplate | None:
    """Return a phrase for a send or poll of a Kafka transaction, or None if it is neither."""
    match step:
        case ["send", key, [int(offset), message]]:
            template = "send {} to log {} at offset {}"
            return PhraseTemplate(template, template, (message, key, offset))
        case ["send", key, message]:
            return PhraseTemplate("send {} to log {}", "send {} to log {}", (message, key))
        case ["poll"]:
            return _describe_generic_op("poll")
        case ["poll", {**logs}] if all(_is_list(log, 0) for log in logs.values()):
            polled: list[Any] = list(logs.values())
            count = pluralize(sum(map(len, polled)), "message")
            return _describe_generic_op("poll", UnquotedText(count))
    return None


def _describe_znode_op(f: str, path: str, rest: list[Any]) -> PhraseTemplate:
    """Return a phrase for a ZooKeeper request, such as "setData /a to 5".

    `rest` holds the arguments after the path. Sentences show the path and data; plot labels add the
    version, flags and watch, if any.
    """
    preposition = {"create": "with", "setData": "to"}.get(f)
    data, options = (rest[:1], rest[1:]) if preposition else ([], rest)
    long = short = "{} {}"
    if data and data[0] is not None:
        long += f" {preposition} {{}}"
        # A label drops the quotes of a string, without which data could be taken for a part of it.
        needs_quotes = isinstance(data[0], str) and data[0] != ""
        short += f' {preposition} "{{}}"' if needs_quotes else f" {preposition} {{}}"
    values = [UnquotedText(f), UnquotedText(path), *(item for item in data if item is not None)]
    for option in options:
        if option is True:
            short += " (sets a watch)"
        elif f == "create" and str(option) in _CREATE_FLAGS:
            short += f" {_CREATE_FLAGS[str(option)]}"
        elif option is not False and option not in (-1, "", None):
            short += " (if at version {})" if type(option) is int else " {}"
            values.append(option)
    return PhraseTemplate(long, short, values)


def is_acknowledgment(call: Call) -> bool:
    """Return whether an operation succeeded with a result that its description leaves out."""
    f = call.invoke.f
    if not call.is_ok or f in QUERY_OPS:
        return False
    result = call.last_op.value
    return result is None or (result == call.invoke.value and f != "increment")


def _describe_outcome(call: Call) -> PhraseTemplate:
    """Return a phrase for how an operation ended, such as "returned 4" or "failed"."""
    f = call.invoke.f
    completion = call.last_op
    if call.is_indeterminate:
        return PhraseTemplate("got no response", "?")
    if f in (*REMOVAL_OPS, "receive") and (
        completion.value is None if call.is_ok else completion.error == "empty"
    ):
        return PhraseTemplate("found nothing", "→ nothing")
    if call.is_failed and completion.observed is not UNSET:
        return PhraseTemplate("failed, having observed {},", "✗ saw {}", [completion.observed])
    if call.is_failed:
        if completion.code is None:
            return PhraseTemplate("failed", "✗", [])
        reason = UnquotedText(format_op_error(completion.code, 26))
        return PhraseTemplate("failed", "✗ {}", [reason])
    if is_acknowledgment(call):
        return PhraseTemplate("was acknowledged", "✓")
    summary = _summarize_result(call, completion.value)
    long = "was acknowledged" if f in WRITE_OPS else "returned {0}"
    return PhraseTemplate(long, "✓" if summary is UNSET else "→ {1}", [completion.value, summary])


def _summarize_result(call: Call, result: Any) -> Any:
    """Return the part of an operation's result to show in a plot label, or UNSET for none.

    ZooKeeper's stat records are omitted. A lock or election result, such as `{"token": 5}` or `[5,
    written_value]`, is reduced to its fencing token. A Kafka send shows its offset, and a poll the
    number of its messages.
    """
    f = call.invoke.f
    match f, result:
        case "send", [["send", _, [int(offset), _]]]:
            return f"offset {offset}"
        case "poll", [["poll", {**logs}]] if all(_is_list(log, 0) for log in logs.values()):
            polled: list[Any] = list(logs.values())
            return pluralize(sum(map(len, polled)), "message")
        case (("create" | "getData" | "getChildren"), [data, {**stat}]) if not stat:
            return data
    names = set(result) if isinstance(result, Mapping) else set()
    if f == "multi" or "czxid" in names:
        return "found it" if f == "exists" else UNSET
    if f not in QUERY_OPS and names & {"token", "requests", "deleted"}:
        return (
            f"token {format_zxid(result['token'])}" if type(result.get("token")) is int else UNSET
        )
    if f == "write" and _is_list(result, 2, 2) and result[0] != result[1] == call.invoke.value:
        return f"token {format_zxid(result[0])}" if type(result[0]) is int else result
    if _is_list(result, 2, 2) and isinstance(result[1], Mapping) and "czxid" in result[1]:
        return result[0]
    return result


def _is_list(item: Any, min_length: int = 1, max_length: float = float("inf")) -> bool:
    return isinstance(item, (list, tuple)) and min_length <= len(item) <= max_length


def format_value(item: Any, max_width: int = 40) -> str:
    """Format a value as JSON in at most `max_width` characters, or None as "nothing".

    A long string or list keeps its end, which has the most recent data.

    >>> format_value(None), format_value([1, "a"]), format_value("x"), format_value(True)
    ('nothing', '[1, "a"]', '"x"', 'true')
    >>> format_value("x 0 1 y " * 20 + "x 3 4 y", 20), format_value(list(range(100, 200)), 28)
    ('"...x 0 1 y x 3 4 y"', '[..., 199] (100 items)')
    """
    if item is None:
        return "nothing"
    if type(item) is int:  # The most common case.
        return truncate_end(str(item), max_width)
    if isinstance(item, UnquotedText):
        return format_unquoted(item, max_width)
    try:
        text = strip_control_chars(_JSON_ENCODER.encode(to_json_data(item)))
    except (TypeError, ValueError):
        text = sanitize_line(str(item))
    is_sequence = isinstance(item, (str, list, tuple)) and type(item) is not FrozenMap
    if len(text) <= max_width or not is_sequence:
        return truncate_end(text, max_width)
    if isinstance(item, str):
        return '"...' + text[4 - max_width :]
    count = f" ({pluralize(len(item), 'item')})"
    end = text[min(6 + len(count) - max_width, -1) :]
    return "[..., " + end.split(", ", 1)[-1] + count


def format_unquoted(item: Any, max_width: int = 28) -> str:
    """Format a value like `format_value`, but without quotes around a string."""
    if not isinstance(item, str):
        return format_value(item, max_width)
    text = sanitize_line(item) or '""'
    return text if len(text) <= max_width else "..." + text[3 - max_width :]


def format_error_line(error: Any) -> str:
    """Format an operation's error, a tag or a list of a tag and details, as one line."""
    text = ": ".join(map(str, error)) if isinstance(error, (list, tuple)) else str(error)
    return " ".join(text.split())


def format_op_error(error: Any, max_width: int) -> str:
    """Format an operation's error for display, cutting its end to fit `max_width`.

    >>> format_op_error(["status-409", "not the leader"], 20)
    'status-409: not t...'
    """
    if isinstance(error, (str, list, tuple)):
        return truncate_end(sanitize_line(format_error_line(error)), max_width)
    return format_value(error, max_width)


def format_zxid(zxid: int | None) -> str:
    """Format a ZooKeeper transaction ID as "epoch:counter", or None as "?".

    An ID whose epoch is 0, such as an etcd revision, is formatted as a plain number.
    """
    if zxid is None:
        return "?"
    return f"{zxid >> 32}:{zxid & 0xFFFFFFFF}" if zxid >> 32 else str(zxid)


def format_call_interval(call: Call) -> str:
    """Format the interval in which an operation was pending, or return "" if it has no time.

    Examples are "1 ms to 2 ms", "from 1 ms on" if the outcome is unknown, and "5.547 s, for 12 us"
    if both ends would look the same.
    """
    start = call.invoke.time
    if start < 0:
        return ""
    if call.is_indeterminate:
        return f"from {format_precise_time(start)} on"
    start_text = format_precise_time(start)
    end_text = format_precise_time(call.end_time)
    return (
        f"{start_text} to {end_text}"
        if start_text != end_text
        else f"{start_text}, for {format_duration(call.end_time - start)}"
    )


def flatten_state(state: Any) -> dict[str, Any]:
    """Flatten a node's state into a dictionary with string keys.

    The state is either a list of `[key, ...]` rows or a map of maps, such as ZooKeeper's znodes and
    sessions. Any other state gives an empty dictionary.
    """
    if isinstance(state, Mapping):
        entries: dict[Any, Any] = {}
        for name, content in state.items():
            entries.update(content if isinstance(content, Mapping) else {name: content})
        return {str(key): value for key, value in entries.items()}
    if not isinstance(state, (list, tuple)):
        return {}
    rows = [row for row in state if isinstance(row, (list, tuple)) and len(row) > 1]
    return {format_value(row[0]): row[1] if len(row) == 2 else row[1:] for row in rows}
