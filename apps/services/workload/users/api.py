"""The base class and the decorators with which the user defines a workload and its properties."""

from __future__ import annotations

import inspect
import re
from collections.abc import Callable, Mapping
from random import Random
from typing import TYPE_CHECKING, Any, Protocol, TypeVar, overload

from msgspec import Struct

from weaklink.apps.services.properties.syntax import PropertyKind
from weaklink.harness.base.durations import SECOND, Nanos, parse_duration

if TYPE_CHECKING:
    import httpx

F = TypeVar("F", bound=Callable[..., Any])
MARK_ATTRIBUTE = "__weaklink_mark__"


class Rejected(Exception):
    """Raised by an operation to declare that it had no effect.

    Args:
        *args: The reason, which is recorded in the history.
    """


class Indeterminate(Exception):
    """Raised by an operation to declare an expected error, after which it may have had an effect.

    Args:
        *args: The reason, which is recorded in the history.
    """


class ApiMisuseError(Exception):
    """The user's code called Weaklink with invalid arguments, or at the wrong time."""


class _UserBackend(Protocol):
    """Implements the methods of a `User`."""

    def next_unique(self) -> int: ...
    def record(self, fields: Mapping[str, Any]) -> None: ...
    def accept(self, response: httpx.Response) -> None: ...
    def reveal_urls(self, name: str | None, *, own_node: bool = False) -> list[str]: ...


class User:
    """A simulated user of an application. Subclass it, and mark methods with `operation`.

    Each client of a run has its own instance, whose methods run one at a time in one thread.

    Attributes:
        http: An HTTP client whose base URL is one node of the workload's service. It keeps
            cookies and follows redirects.
        random: A random generator that is seeded from the run's seed.
        number: The user's number, from 0 to the plan's `concurrency` less one.
    """

    http: httpx.Client
    random: Random
    number: int
    _weaklink_session: _UserBackend

    def on_start(self) -> None:
        """Prepare the user before its first operation, for example by logging in."""

    def on_stop(self) -> None:
        """Close what `on_start` opened. This is also called if `on_start` failed."""

    def unique(self) -> int:
        """Return a positive integer that no other call in this run returns."""
        return self._weaklink_session.next_unique()

    def record(self, **fields: Any) -> None:
        """Add fields to the current operation. It keeps them whatever its outcome is.

        Call this before sending the values, so that properties know them after a timeout.

        Args:
            **fields: The values, by name. They are converted to JSON data.
        """
        self._weaklink_session.record(fields)

    def accept_response(self, response: httpx.Response) -> httpx.Response:
        """Declare that an error response is expected, so that the operation can still succeed.

        Args:
            response: A response from `http`.

        Returns:
            The same response.
        """
        self._weaklink_session.accept(response)
        return response

    def url(self, name: str | None = None) -> str:
        """Return a URL for another client library.

        Args:
            name: A service or a node. A service stands for its first node. By default, the node
                that `http` connects to.

        Returns:
            The service's `url`, including any credentials.
        """
        return self._weaklink_session.reveal_urls(name, own_node=name is None)[0]

    def urls(self, service: str | None = None) -> list[str]:
        """Return the URLs of all nodes of a service.

        Args:
            service: The service. By default, the workload's service.
        """
        return self._weaklink_session.reveal_urls(service)


class OperationMark(Struct, frozen=True):
    """The arguments of `operation`."""

    weight: float
    read_only: bool
    min_ok_ops: int | None
    timeout: Nanos | None
    strict: bool
    retry_for: Nanos


class PropertyMark(Struct, frozen=True):
    """The arguments of `always` or `eventually`."""

    name: str
    kind: PropertyKind
    within: Nanos | None
    every: Nanos = SECOND
    settle: Nanos | None = None


@overload
def operation(function: F, /) -> F: ...
@overload
def operation(
    *,
    weight: float = 1,
    read_only: bool = False,
    min_ok_ops: int | None = None,
    timeout: str | None = None,
    strict: bool = False,
    retry_for: str | None = None,
) -> Callable[[F], F]: ...
def operation(
    function: Any = None,
    /,
    *,
    weight: float = 1,
    read_only: bool = False,
    min_ok_ops: int | None = None,
    timeout: str | None = None,
    strict: bool = False,
    retry_for: str | None = None,
) -> Any:
    """Mark a method of a `User` as an operation.

    Each parameter after `self` names another operation, and receives an earlier successful one.
    The method may return a mapping of fields, or one value, which becomes the field `result`.

    Args:
        function: The method, if the decorator is used without parentheses.
        weight: How often the operation is chosen, relative to the others.
        read_only: Whether the operation changes nothing. It then fails instead of being
            indeterminate.
        min_ok_ops: How often it must succeed. By default, the plan's `thresholds.min_ok_ops`, or 1.
        timeout: Its time limit, such as "10s". By default, the system's `timeout`.
        strict: Whether its assertions must hold even if a fault made one of its requests fail.
        retry_for: How long `self.http` keeps sending a request again after a transient error or a
            lost response, such as "1m". A sweep also repeats the operation's writes.

    Returns:
        The method, or a decorator for it.

    Raises:
        TypeError: If the decorated object is not an ordinary function.
        ValueError: If an argument is out of range.
    """
    if not isinstance(weight, int | float) or not 0 < weight < float("inf"):
        raise ValueError(f"weight: expected a positive number, got {weight!r}")
    if min_ok_ops is not None and (not isinstance(min_ok_ops, int) or min_ok_ops < 0):
        raise ValueError(f"min_ok_ops: expected 0 or a positive integer, got {min_ok_ops!r}")
    limit = None if timeout is None else _parse_period("timeout", timeout)
    period = 0 if retry_for is None else _parse_period("retry_for", retry_for)
    mark = OperationMark(weight, bool(read_only), min_ok_ops, limit, bool(strict), period)
    return _apply_mark(function, "operation(weight=3)", mark)


@overload
def always(function: F, /) -> F: ...
@overload
def always(*, every: str = "1s", within: str = "30s", name: str = "") -> Callable[[F], F]: ...
def always(
    function: Any = None, /, *, every: str = "1s", within: str = "30s", name: str = ""
) -> Any:
    """Mark a function as a safety property, which is evaluated during the run and at its end.

    Args:
        function: A function that takes a `PropertyRun`, if the decorator has no parentheses.
        every: The interval between evaluations.
        within: How long the final evaluation is retried if it fails with an error.
        name: The name in results. By default, the name of the function.

    Returns:
        The function, or a decorator for it.

    Raises:
        TypeError: If the decorated object is not an ordinary function.
        ValueError: If a duration is invalid.
    """
    limit = _parse_duration("within", within)
    interval = _parse_period("every", every)
    mark = PropertyMark(str(name), PropertyKind.ALWAYS, limit, interval)
    return _apply_mark(function, 'always(every="2s")', mark)


@overload
def eventually(function: F, /) -> F: ...
@overload
def eventually(
    *, within: str | None = None, settle: str | None = None, name: str = ""
) -> Callable[[F], F]: ...
def eventually(
    function: Any = None, /, *, within: str | None = None, settle: str | None = None, name: str = ""
) -> Any:
    """Mark a function as a liveness property, which is polled after all faults are healed.

    Args:
        function: A function that takes a `PropertyRun`, if the decorator has no parentheses.
        within: The property is violated after this time without progress. By default 10 minutes in
            simulation, and 30 s live.
        settle: How long it must keep holding. By default, the plan's `settle`.
        name: The name in results. By default, the name of the function.

    Returns:
        The function, or a decorator for it.

    Raises:
        TypeError: If the decorated object is not an ordinary function.
        ValueError: If a duration is invalid.
    """
    period = None if settle is None else _parse_duration("settle", settle)
    limit = None if within is None else _parse_duration("within", within)
    mark = PropertyMark(str(name), PropertyKind.EVENTUALLY, limit, settle=period)
    return _apply_mark(function, 'eventually(within="60s")', mark)


def _apply_mark(function: Any, example: str, mark: OperationMark | PropertyMark) -> Any:
    """Attach `mark` to `function`. If that is None, return a decorator that does so."""

    def decorate(function: Any) -> Any:
        if not inspect.isfunction(function):
            raise TypeError(
                f"expected a function, got {function!r}; pass options by name, as in "
                f"@weaklink.{example}"
            )
        if function.__code__.co_flags & (
            inspect.CO_COROUTINE | inspect.CO_GENERATOR | inspect.CO_ASYNC_GENERATOR
        ):
            raise TypeError(f"{function.__name__} must not use `async def` or `yield`")
        if hasattr(function, MARK_ATTRIBUTE):
            raise TypeError(f"{function.__name__} can have only one of Weaklink's decorators")
        setattr(function, MARK_ATTRIBUTE, mark)
        return function

    return decorate if function is None else decorate(function)


def _parse_duration(argument: str, text: object) -> Nanos:
    if not isinstance(text, str) or not re.search("[a-z]", text):
        raise ValueError(f'{argument}: expected a duration such as "30s", got {text!r}')
    return parse_duration(text)


def _parse_period(argument: str, text: object) -> Nanos:
    if not (period := _parse_duration(argument, text)):
        raise ValueError(f"{argument}: must be greater than zero")
    return period
