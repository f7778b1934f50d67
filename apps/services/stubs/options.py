"""The options of a stub service. apps/docs/reference/stubs.md describes them."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Annotated, Any

from msgspec import UNSET, Meta, UnsetType

from weaklink.harness.base.options import OptionCode, OptionError, Options

_HEADER_NAME = r"[A-Za-z0-9_.-]+"
RouteName = Annotated[
    str,
    Meta(
        pattern=r"^(GET|HEAD|POST|PUT|PATCH|DELETE|OPTIONS) /[^\s?#]*$",
        title='a method and a path without a query, such as "POST /charges"',
    ),
]
HeaderName = Annotated[str, Meta(pattern=f"^{_HEADER_NAME}$", title="the name of a header")]
KeyLocation = Annotated[
    str,
    Meta(pattern=f"^{_HEADER_NAME}$", title="a header, or a field such as json.request_id"),
]
PATH_PARAMETER = re.compile(r"\{([^\W\d]\w*)\}")
STATUSES_WITHOUT_BODY = (204, 304)


class StubRoute(Options):
    """How a stub responds to a request. Strings may contain placeholders such as `{json.id}`.

    Attributes:
        status: The status of the response.
        json: A body to send as JSON.
        text: A body to send as text.
        headers: Additional response headers.
        idempotency_key: The request header that holds the key, or a field such as
            `json.request_id`. A request that repeats a key gets the first response again, and is
            not applied.
    """

    status: Annotated[int, Meta(ge=200, le=599)] = 200
    json: Any = UNSET
    text: str | UnsetType = UNSET
    headers: Mapping[HeaderName, str] = {}
    idempotency_key: KeyLocation | None = None

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error for each key that would make the response invalid."""
        bodies = [key for key in ("json", "text") if getattr(self, key) is not UNSET]
        if len(bodies) > 1:
            message = "a response with `json` cannot have another body"
            yield OptionError(("text",), message, OptionCode.CONFLICT)
        if bodies and self.status in STATUSES_WITHOUT_BODY:
            message = f"a response with status {self.status} cannot have a body"
            yield OptionError((bodies[0],), message, OptionCode.CONFLICT)
        for name in self.headers:
            if name.lower() in ("content-length", "transfer-encoding"):
                yield OptionError(("headers", name), "the stub sets this header itself")
