"""Send the requests of one operation in order, and decide what a failure part of the way means."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import TypeVar

from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.clients.outcome import (
    DeclaredFailureError,
    DefiniteFailureError,
    IndeterminateError,
    describe_failure,
)
from weaklink.harness.clients.requests import TemplateRequest

T = TypeVar("T")


async def send_in_order(
    requests: Sequence[TemplateRequest], send: Callable[[int], Awaitable[T]]
) -> T:
    """Call `send` with the index of each request until one fails, and return the last result.

    Any request other than a GET may write. Once such a request has succeeded, the rejection of a
    later one no longer shows that the operation had no effect, unless the plan declares that it
    does.

    Raises:
        DefiniteFailureError: If the operation had no effect.
        Exception: Any other exception means that the outcome is unknown.
    """
    may_have_written = False
    for index, request in enumerate(requests):
        try:
            result = await send(index)
        except DefiniteFailureError as error:
            if not may_have_written or isinstance(error, DeclaredFailureError):
                raise
            code, *details = error.args
            context = f"request {index + 1} failed, but an earlier one may have taken effect"
            raise IndeterminateError(code, ": ".join([context, *map(str, details)])) from None
        except (InfrastructureError, OSError, IndeterminateError) as error:
            if may_have_written or not request.is_read_only or index == len(requests) - 1:
                raise
            detail = describe_failure(error)
            raise DefiniteFailureError("unavailable", detail) from error
        may_have_written = may_have_written or not request.is_read_only
    return result
