"""The options of a stub service. apps/docs/reference/stubs.md describes them.

Every plan of the system `services` imports this module, so it imports nothing else of this package.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping
from typing import Annotated, Any, Literal, Self

from msgspec import UNSET, Meta, UnsetType
from msgspec.structs import replace

from weaklink.harness.base.options import (
    OneOrMany,
    OptionCode,
    OptionError,
    Options,
    collect_errors,
    raise_errors,
)
from weaklink.harness.base.plugins import import_object
from weaklink.harness.clients.services import AuxiliarySystem
from weaklink.systems.programs.auxiliary import AuxiliaryService

CA_FILE_PLACEHOLDER = "ca_file"
CERTIFIABLE_HOST = r"(?i)(?=.{1,253}$)(?!.*[^.]{64})[a-z\d]+([.-][a-z\d]+)*"
StubTls = bool | Literal["starttls"]
# The standard ports, by the value of `tls`.
HTTP_STUB_PORTS: Mapping[StubTls, int] = {False: 80, True: 443}
SMTP_STUB_PORTS: Mapping[StubTls, int] = {False: 25, True: 465, "starttls": 587}
_ADAPTER = "weaklink.apps.services.stubs.system:StubSystem"  # Its module imports this one.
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


class StubService(AuxiliaryService):
    """A stub for an external HTTP API or mail server. Weaklink serves it, and records each call.

    Attributes:
        stub: The response of each route, such as "POST /charges" or "GET /charges/{id}". With
            `smtp`, the stub is a mail server.
        tls: Whether connections use TLS, with a certificate that the run's nodes trust. With
            `starttls`, a mail server offers to upgrade a plain connection.
        hosts: The host names that lead to the stub inside a Compose project, such as
            `api.stripe.com`. Write `name:port` for a port that is not standard.
    """

    stub: Annotated[Mapping[RouteName, StubRoute | None], Meta(min_length=1)] | Literal["smtp"]
    tls: StubTls = False
    hosts: OneOrMany[str] = ()

    @property
    def host_names(self) -> tuple[str, ...]:
        return tuple(dict.fromkeys(host.partition(":")[0].lower() for host in self.hosts))

    @property
    def host_ports(self) -> tuple[int, ...]:
        """The standard ports and those in `hosts`, or none if the stub has no host name."""
        standard = SMTP_STUB_PORTS if self.stub == "smtp" else HTTP_STUB_PORTS
        named = (int(host.partition(":")[2]) for host in self.hosts if ":" in host)
        return (*standard.values(), *named) if self.hosts else ()

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error for each invalid host, and if an HTTP stub has `tls: starttls`."""
        for host in self.hosts:
            match = re.fullmatch(r"(?P<name>[^:]+)(?::(?P<port>[1-9][0-9]{0,4}))?", host)
            if not (match and is_stub_host(match["name"]) and int(match["port"] or 0) <= 65535):
                message = (
                    f"expected a name such as api.example.com or api.example.com:8443, but got "
                    f"{host!r}; a stub cannot take a URL, a wildcard, an IP address or localhost"
                )
                yield OptionError(("hosts",), message)
        if self.tls == "starttls" and self.stub != "smtp":
            yield OptionError(("tls",), "only `stub: smtp` has STARTTLS; for HTTPS, write `true`")

    @property
    def placeholder_names(self) -> Collection[str]:
        return [CA_FILE_PLACEHOLDER] if self.tls else []

    def adapt_to_callers(self, name: str, system_options: Options) -> Self:
        """Enable `tls` for a stub that is called with HTTPS."""
        https_url = f"https://{{{name.replace('-', '_')}_host}}"
        return replace(self, tls=True) if https_url in str(system_options) else self

    def build_adapter(self, name: str) -> AuxiliarySystem:
        errors: list[OptionError] = []
        if self.hosts:
            message = (
                "a stub can take host names only in a Compose project; remove `hosts`, and "
                f"pass `{{{name.replace('-', '_')}}}` to the application as the URL"
            )
            errors.append(OptionError(("hosts",), message, OptionCode.UNSUPPORTED))
        with collect_errors(errors, "stub"):
            adapter: AuxiliarySystem = import_object(_ADAPTER)(name, self)
        raise_errors(errors)
        return adapter


def is_stub_host(name: str) -> bool:
    """Return whether a stub can take a host name. It cannot take an IP address."""
    last_label = name.rpartition(".")[2].lower()
    is_address = last_label.isdigit() or last_label == "localhost"
    return bool(re.fullmatch(CERTIFIABLE_HOST, name)) and not is_address
