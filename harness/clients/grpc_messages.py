"""Convert between protobuf messages and the plain data that templates and paths work on.

This is not protobuf's JSON mapping, whose values would not compare equal to those that a client
wrote. Here a 64-bit integer is a number, `bytes` are text, and a field that has its default value
is present.
"""

from __future__ import annotations

from base64 import b64decode, b64encode
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message_factory import GetMessageClass

from weaklink.harness.base.errors import suggest_spelling
from weaklink.harness.base.options import OptionCode, OptionError, OptionPath
from weaklink.harness.clients.request_rendering import PLACEHOLDER_PATTERN, format_text

BINARY_PREFIX = "base64:"  # Marks the `bytes` that are not written as text.
# Each of protobuf's implementations has its own classes for these.
MessageType = Any
Field = Any


def encode_message(message_type: MessageType, data: Mapping[str, Any]) -> bytes:
    """Serialize the fields in `data`. Raise OptionError, with the field's path, if one is wrong."""
    message = GetMessageClass(message_type)()
    _fill_message(message, data, (), is_template=False)
    return bytes(message.SerializePartialToString())


def check_message(message_type: MessageType, template: Mapping[str, Any]) -> Iterator[OptionError]:
    """Yield an error if a template cannot give a valid message, whatever its placeholders are."""
    try:
        _fill_message(GetMessageClass(message_type)(), template, (), is_template=True)
    except OptionError as error:
        yield error


def _fill_message(message: Any, data: Any, path: OptionPath, *, is_template: bool) -> None:
    message_type = message.DESCRIPTOR
    if is_template and _has_placeholder(data):
        return
    if not isinstance(data, Mapping):
        raise OptionError(path, f"expected the fields of {message_type.name}, got {data!r}")
    message.SetInParent()  # Even an empty message selects its case of a `oneof`.
    for name, value in data.items():
        if is_template and _has_placeholder(name):
            continue
        field = message_type.fields_by_name.get(str(name))
        if field is None:
            problem = _describe_unknown_field(message_type, str(name))
            raise OptionError((*path, name), problem, OptionCode.UNKNOWN_KEY)
        if value is None or (is_template and _has_placeholder(value)):
            continue
        if field.containing_oneof and (other := message.WhichOneof(field.containing_oneof.name)):
            problem = f"only one of `{other}` and `{name}` can be set"
            raise OptionError((*path, name), problem, OptionCode.CONFLICT)
        try:
            _fill_field(message, field, value, (*path, name), is_template=is_template)
        except OptionError:
            raise
        except (TypeError, ValueError, OverflowError) as error:
            raise OptionError((*path, name), f"cannot hold {value!r}: {error}") from None


def _fill_field(
    message: Any, field: Field, value: Any, path: OptionPath, *, is_template: bool
) -> None:
    target = getattr(message, field.name)
    if _is_map(field):
        _fill_map(target, field, value, path, is_template=is_template)
    elif field.is_repeated:
        for index, item in enumerate(value if isinstance(value, list | tuple) else [value]):
            if field.message_type:
                _fill_message(target.add(), item, (*path, index), is_template=is_template)
            elif not (is_template and _has_placeholder(item)):
                target.append(_to_scalar(field, item))
    elif field.message_type:
        _fill_message(target, value, path, is_template=is_template)
    else:
        setattr(message, field.name, _to_scalar(field, value))


def _fill_map(target: Any, field: Field, data: Any, path: OptionPath, *, is_template: bool) -> None:
    if not isinstance(data, Mapping):
        raise TypeError("expected a mapping")
    key_field, value_field = field.message_type.fields
    for name, value in data.items():
        if is_template and (_has_placeholder(name) or _has_placeholder(value)):
            continue
        key = _to_scalar(key_field, name)
        if value_field.message_type:
            _fill_message(target[key], value, (*path, name), is_template=is_template)
        else:
            target[key] = _to_scalar(value_field, value)


def _to_scalar(field: Field, value: Any) -> Any:
    """Convert a value to a field's type. Raise TypeError or ValueError if it would change."""
    if field.type == FieldDescriptor.TYPE_STRING:
        return format_text(value)
    if field.type == FieldDescriptor.TYPE_BYTES:
        text = format_text(value)
        if text.startswith(BINARY_PREFIX):
            return b64decode(text.removeprefix(BINARY_PREFIX), validate=True)
        return text.encode()
    if field.type == FieldDescriptor.TYPE_BOOL:
        if format_text(value) not in ("true", "false"):
            raise TypeError("expected true or false")
        return format_text(value) == "true"
    if field.type in (FieldDescriptor.TYPE_FLOAT, FieldDescriptor.TYPE_DOUBLE):
        return float(value)
    if field.enum_type and isinstance(value, str):
        names = field.enum_type.values_by_name
        if value not in names:
            raise ValueError(suggest_spelling(value, list(names)))
        return names[value].number
    try:
        return int(format_text(value))
    except ValueError:
        raise TypeError("expected an integer") from None


def _has_placeholder(value: Any) -> bool:
    return isinstance(value, str) and PLACEHOLDER_PATTERN.search(value) is not None


def _is_map(field: Field) -> bool:
    return bool(field.message_type and field.message_type.GetOptions().map_entry)


def _describe_unknown_field(message_type: MessageType, name: str) -> str:
    names = [field.name for field in message_type.fields]
    hint = suggest_spelling(name, names) if names else "it is empty"
    return f"{message_type.name} has no field {name!r}: {hint}"


def decode_message(message_type: MessageType, data: bytes) -> dict[str, Any]:
    """Return all fields of a serialized message. One that can be unset, and is, has None."""
    return _read_message(GetMessageClass(message_type).FromString(data))


def _read_message(message: Any) -> dict[str, Any]:
    fields: dict[str, Any] = {}
    for field in message.DESCRIPTOR.fields:
        value = getattr(message, field.name)
        if _is_map(field):
            _, value_field = field.message_type.fields
            fields[field.name] = {
                format_text(key): _read_value(value_field, value[key]) for key in sorted(value)
            }
        elif field.is_repeated:
            fields[field.name] = [_read_value(field, item) for item in value]
        elif field.has_presence and not message.HasField(field.name):
            fields[field.name] = None
        else:
            fields[field.name] = _read_value(field, value)
    return fields


def _read_value(field: Field, value: Any) -> Any:
    if field.message_type:
        return _read_message(value)
    if field.enum_type and value in field.enum_type.values_by_number:
        return field.enum_type.values_by_number[value].name
    if isinstance(value, bytes):
        return _format_bytes(value)
    if isinstance(value, float) and value.is_integer():  # A history tells 5.0 from 5.
        return int(value)
    return value


def _format_bytes(data: bytes) -> str:
    """Return a text that a request converts back to the same bytes."""
    if not data.startswith(BINARY_PREFIX.encode()):
        with suppress(UnicodeDecodeError):
            return data.decode()
    return BINARY_PREFIX + b64encode(data).decode()


def find_unknown_field(message_type: MessageType, path: str) -> str | None:
    """Describe the first name in a path of keys and indices that is not a field of its message.

    The check ends at a map, a placeholder or any JMESPath syntax.
    """
    for name in path.split("."):
        if name.isdecimal():
            continue
        if not name.isidentifier() or message_type is None:
            break
        field = message_type.fields_by_name.get(name)
        if field is None:
            return _describe_unknown_field(message_type, name)
        message_type = None if _is_map(field) else field.message_type
    return None
