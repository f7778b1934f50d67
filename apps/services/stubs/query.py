"""The query with which a property reads a stub's calls."""

from __future__ import annotations

from collections.abc import Iterator

from weaklink.harness.base.options import OptionError
from weaklink.harness.clients.requests import CONDITION_KEYS, RequestKind, ServiceRequest


class StubQuery(ServiceRequest):
    """The query of a property that reads a stub's calls, and sends no request.

    Attributes:
        applied: A route such as "POST /charges", or the name of a stub. The result is the list of
            its calls that took effect.
        received: Like `applied`, but the result also has the calls that did not take effect.
    """

    ALTERNATIVE_KEYS = (*ServiceRequest.ALTERNATIVE_KEYS, "applied", "received")

    applied: str = ""
    received: str = ""

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error for each key that does not apply to the calls of a stub."""
        yield from super().find_errors()
        if self.selector:
            message = f"does not apply to `{self.selector_key}`"
            yield from self.reject_keys((*CONDITION_KEYS, "node"), message)

    @property
    def selector(self) -> str:
        """The route or stub whose calls are read."""
        return self.applied or self.received

    @property
    def selector_key(self) -> str:
        """The key that holds `selector`."""
        return "applied" if self.applied else "received"

    @property
    def kind(self) -> RequestKind:
        """The type of the query."""
        return RequestKind.STUB if self.selector else super().kind
