"""The calls that a stub service receives, and their format in a history."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Literal, Protocol, runtime_checkable

from msgspec import Struct, ValidationError, convert
from msgspec.structs import asdict

from weaklink.apps.services.stubs.options import (
    HTTP_STUB_PORTS,
    SMTP_STUB_PORTS,
    StubTls,
    is_stub_host,
)
from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.op import STUB_CALL_F, Op, observation

MAIL_METHOD = "MAIL"
CA_FILE = "ca.pem"  # The certificate of the run's authority, in a directory that the driver fills.
PortTls = StubTls | Literal["optional"]  # With `optional`, the client's first byte decides.


class StubCall(Struct, frozen=True, kw_only=True):
    """One HTTP request or mail that a stub service received, and the stub's response.

    Attributes:
        service: The name of the stub service.
        method: The HTTP method, in upper case, or "MAIL".
        path: The path of the URL, without the query string.
        route: The route that matched, as written in the plan. None if no route matched.
        params: The values of the route's path parameters.
        query: The query parameters. A parameter that occurs several times has a list of values.
        headers: The request headers, with names in lower case. Credentials are redacted.
        json: The body, if it is JSON. Otherwise None. For a mail, it has the keys `from`, `to`,
            `subject`, `text`, `html` and `attachments`.
        form: The fields of the body, if it is a form. Otherwise None.
        text: The body as text.
        status: The status of the response.
        response: The body of the response, as JSON data or text.
        idempotency_key: The request's idempotency key, or None.
        is_applied: Whether the call took effect. It did not if it repeated an idempotency key, if
            no route matched, or if the status is 400 or higher.
        caller: The node that sent the request, or None if that is not known.
        time: When the stub received the request, in nanoseconds since the start of the workload.
            It is 0 for calls that arrived while the system was starting.
    """

    service: str
    method: str
    path: str
    route: str | None = None
    params: dict[str, str] = {}
    query: dict[str, Any] = {}
    headers: dict[str, str] = {}
    json: Any = None
    form: dict[str, Any] | None = None
    text: str = ""
    status: int = 200
    response: Any = None
    idempotency_key: str | None = None
    is_applied: bool = True
    caller: str | None = None
    time: Nanos = 0


class StubCalls:
    """A live view of the calls that a stub service receives. Weaklink creates the instances.

    Args:
        fetch: Returns a new list of the calls so far.
    """

    def __init__(self, fetch: Callable[[], list[StubCall]]) -> None:
        self._fetch = fetch

    @property
    def calls(self) -> list[StubCall]:
        """A new list of all calls so far, in the order of arrival."""
        return self._fetch()

    @property
    def applied(self) -> list[StubCall]:
        """A new list of the calls so far that took effect."""
        return [call for call in self._fetch() if call.is_applied]


class StubRequest(Struct, frozen=True):
    """An HTTP request to a stub. Header names are in lower case, and `target` has the query."""

    method: str
    target: str
    headers: tuple[tuple[str, str], ...] = ()
    body: bytes = b""
    caller: str | None = None


class StubMail(Struct, frozen=True):
    """A mail to an SMTP stub: the addresses of its envelope, and its headers and body."""

    sender: str
    recipients: tuple[str, ...]
    content: bytes
    caller: str | None = None


class RunCertificate(Struct, frozen=True):
    """The server certificate that the authority of a run has issued.

    Attributes:
        pem: The private key and the certificate.
        stubs: The nodes that present it.
        on_failed_handshake: Called with such a node and the reason, if a handshake fails before it
            reaches the node.
    """

    pem: bytes
    stubs: frozenset[str]
    on_failed_handshake: Callable[[str, str], None] | None = None


class StubResponse(Struct, frozen=True):
    """The HTTP response of a stub."""

    status: int
    headers: tuple[tuple[str, str], ...]
    body: bytes


@runtime_checkable
class SupportsStubCalls(Protocol):
    """The adapter of a stub service. The driver serves its requests, and starts no process.

    Attributes:
        hosts: The names of the outside hosts that the stub stands in for.
        port_tls: How each of its named ports uses TLS.
    """

    is_smtp: bool
    hosts: tuple[str, ...]
    port_tls: Mapping[str, PortTls]

    @property
    def name(self) -> str:
        """The name of the service."""
        ...

    @property
    def calls(self) -> Sequence[StubCall]:
        """All calls so far, in order."""
        ...

    def respond(self, request: StubRequest, /) -> tuple[StubCall, StubResponse]:
        """Handle a request, and return the call to record and the response to send."""
        ...

    def accept_mail(self, mail: StubMail, /) -> StubCall:
        """Handle a mail, and return the call to record."""
        ...


def suggest_stub(host: str, port: int, existing_stub: str = "") -> str:
    """Return the change to a plan that answers a blocked call. `port` is 0 if it is unknown."""
    if existing_stub:
        return f'Add "{host}:{port}" to the `hosts` of the stub {existing_stub}.'
    if not is_stub_host(host):
        return (
            "Point the application at a service or a stub of the project, or add "
            "`external_network: true` to `system`."
        )
    is_smtp = port in SMTP_STUB_PORTS.values()
    is_standard = is_smtp or port in (0, *HTTP_STUB_PORTS.values())
    entry = host if is_standard else f'"{host}:{port}"'
    name = host.replace(".", "-") if host[0].isalpha() else "external"
    routes = "smtp" if is_smtp else "{POST /: {}}"
    stub = f"`{name}: {{hosts: [{entry}], stub: {routes}}}`"
    opening = "Add" if port and is_standard else "If it is an HTTP API, add"
    next_step = "" if is_smtp else "; the next run lists the routes that it lacks"
    return (
        f"{opening} the stub {stub} to the plan's `services`{next_step}."
        " If you have no plan yet, `weaklink init COMPOSE_FILE` writes one."
    )


def encode_stub_call(call: StubCall) -> Op:
    """Return the history event that records a call. The event's time is set when it is recorded."""
    record = asdict(call)
    del record["time"]
    return observation(STUB_CALL_F, record)


def decode_stub_call(op: Op) -> StubCall | None:
    """Return the call that an event records, or None for any other event.

    >>> from msgspec.structs import replace
    >>> call = StubCall(service="payments", method="POST", path="/charges", time=5)
    >>> decode_stub_call(replace(encode_stub_call(call), time=5)) == call
    True
    """
    if op.f != STUB_CALL_F or op.is_client or not isinstance(op.value, dict):
        return None
    try:
        return convert(op.value | {"time": op.time}, StubCall)
    except ValidationError:  # A history from another tool may use the same name.
        return None
