"""Parse YAML into PyYAML's nodes. PyYAML also decodes the bytes, as UTF-8 or UTF-16.

libyaml is tried first, because it is ten times faster, and accepts tabs wherever YAML does.
PyYAML's own parser words the errors better, and also accepts `{a:[b]}`.
"""

from __future__ import annotations

import re
from contextlib import suppress
from functools import lru_cache
from pathlib import Path

import yaml
from yaml.reader import ReaderError

from weaklink.harness.base.errors import PlanError, SourceLocation
from weaklink.harness.base.gc_paused import gc_paused
from weaklink.harness.base.input_limits import (
    MAX_DEPTH,
    MAX_YAML_BYTES,
    MAX_YAML_VALUES,
    TOO_DEEP_MESSAGE,
    TOO_MANY_VALUES_MESSAGE,
)
from weaklink.harness.base.options import OptionCode

# Text that was copied from a web page may have one in its indentation, or after a key or a dash.
_STRUCTURAL_NO_BREAK_SPACE = re.compile(rb"(?m)^[ -]*+(?:[\w-]++:)?\xc2\xa0")


class _LimitError(yaml.YAMLError):
    """The document exceeds a limit within the collection `parent`."""

    def __init__(self, message: str, parent: yaml.Node) -> None:
        super().__init__(message)
        self.line: int = parent.start_mark.line + 1


class _LimitedResolver(yaml.resolver.Resolver):
    """Stops a loader before a document overflows the stack, or takes long."""

    _depth = 0
    _value_count = 0

    def descend_resolver(self, current_node: yaml.Node, current_index: object) -> None:
        self._depth += 1
        if current_index is not None:  # Otherwise the node is a key, or the root.
            self._value_count += 1
        if self._depth > 2 * MAX_DEPTH:  # The exact limits are applied to the expanded tree.
            raise _LimitError(TOO_DEEP_MESSAGE, current_node)
        if self._value_count > MAX_YAML_VALUES:
            raise _LimitError(TOO_MANY_VALUES_MESSAGE, current_node)

    def ascend_resolver(self) -> None:
        self._depth -= 1


class _Loader(yaml.SafeLoader, _LimitedResolver):
    pass


if yaml.__with_libyaml__:

    class _NativeLoader(yaml.CSafeLoader, _LimitedResolver):
        pass


@lru_cache(maxsize=256)
def compose_document(data: bytes) -> yaml.Node | None:
    """Parse YAML into shared nodes. A search reads each plan twice: to select it and to load it.

    The `style` of a plain scalar is None or "". The result is None if there is no document.

    Raises:
        yaml.YAMLError: If the data is not a single YAML document, or exceeds a limit.
    """
    if yaml.__with_libyaml__:
        with suppress(yaml.MarkedYAMLError):
            return _NativeLoader(data).get_single_node()
    return _Loader(data).get_single_node()


def compose_file(path: Path, derived_text: str = "") -> yaml.Node | None:
    """Parse a file, or else `derived_text` in its place, like `compose_document`.

    Raises:
        PlanError: If the file is unreadable, is not a single YAML document, or exceeds a limit.
    """
    data = derived_text.encode() or _read_file(path)
    try:
        with gc_paused():
            return compose_document(data)
    except ReaderError as error:
        line = data.count(b"\n", 0, error.position) + 1
        problem = f"not UTF-8 or UTF-16 text: {error.reason}. Save the file as UTF-8"
    except yaml.MarkedYAMLError as error:
        mark = error.problem_mark or error.context_mark
        line = mark.line + 1 if mark else 0
        problem = _describe_syntax_error(error)
        if space := _STRUCTURAL_NO_BREAK_SPACE.search(data):
            space_line = data.count(b"\n", 0, space.start()) + 1
            problem += f". Line {space_line} has a no-break space, where YAML needs an ordinary one"
    except _LimitError as error:
        line = error.line
        problem = str(error)
    raise PlanError.from_location(SourceLocation(str(path), line), problem, OptionCode.INVALID_YAML)


def _read_file(path: Path) -> bytes:
    try:
        if path.is_char_device():  # Reading a device may never end.
            raise _make_unreadable_error(path, "is a device, not a plan")
        with path.open("rb") as file:
            data = file.read(MAX_YAML_BYTES + 1)
    except FileNotFoundError:
        raise _make_unreadable_error(path, "no such file") from None
    except IsADirectoryError:
        raise _make_unreadable_error(path, "is a directory, not a plan") from None
    except OSError as error:
        raise _make_unreadable_error(path, f"cannot be read: {error.strerror}") from None
    if len(data) > MAX_YAML_BYTES:
        message = f"too large for a plan: the limit is {MAX_YAML_BYTES >> 20} MB"
        raise _make_unreadable_error(path, message)
    return data


def _make_unreadable_error(path: Path, message: str) -> PlanError:
    return PlanError.from_location(SourceLocation(str(path)), message, OptionCode.UNREADABLE_FILE)


def _describe_syntax_error(error: yaml.MarkedYAMLError) -> str:
    if error.context == "expected a single document in the stream":
        return "a second document begins here; a plan is one document"
    problem = error.problem or "it cannot be read"
    if "'\\t'" in problem:
        return "not YAML: found a tab; YAML is indented by spaces"
    context = f" ({error.context})" if error.context else ""
    return f"not YAML: {problem}{context}"
