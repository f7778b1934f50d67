"""Request-level faults on HTTP links: error statuses, resets, and delayed or lost responses."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Annotated

from msgspec import UNSET, Meta, UnsetType
from msgspec.structs import replace

from weaklink.apps.intercept.actions import DisruptRequests
from weaklink.apps.intercept.steps import REPEATABLE_EFFECTS, StepEffect
from weaklink.harness.base.durations import SECOND, format_duration
from weaklink.harness.base.options import OptionCode, OptionError, PositiveDuration
from weaklink.nemesis import catalog
from weaklink.nemesis.actions import CONNECTIONS, Action, DirectedLink, HealLinks
from weaklink.nemesis.faults.links import LinkResolver, SelectedLinks
from weaklink.nemesis.faults.network import LinkFaultOptions, LinkNemesis
from weaklink.nemesis.faults.options import FaultDefinition
from weaklink.nemesis.runtime.link_selector import extract_selection
from weaklink.nemesis.targets import parse_targets

DEFAULT_STATUS = 503
DEFAULT_DELAY = SECOND
# The statuses below 500 that say nothing about the data. A client would take 404 for a missing
# value, or 409 for a failed comparison, and the checker would blame the system.
TRANSIENT_STATUSES = (408, 429)
_DELAYS = (StepEffect.DELAY_REPLY, StepEffect.HOLD)


class HttpNemesis(LinkNemesis):
    """Applies `action` to the HTTP requests on the selected links."""

    kind = catalog.HTTP.kind
    required_actions: frozenset[type] = frozenset({DisruptRequests, HealLinks})
    disturbs = frozenset({CONNECTIONS})

    def __init__(self, resolver: LinkResolver, action: DisruptRequests) -> None:
        super().__init__(resolver)
        self._action = action

    def _make_action(self, tag: str, links: tuple[DirectedLink, ...]) -> Action:
        return replace(self._action, tag=tag, links=links)

    def _describe(self, selected: SelectedLinks) -> str:
        return f"{selected.description}: {_describe_effect(self._action)}"


def _describe_effect(action: DisruptRequests) -> str:
    """Describe a fault for a report, such as "status 503 for 50% of POST /charges"."""
    effect = {
        StepEffect.ERROR: f"status {action.error}",
        StepEffect.RESET: "reset",
        StepEffect.DELAY_REPLY: f"delay {format_duration(action.delay)}",
        StepEffect.HOLD: f"hold {format_duration(action.delay)}",
        StepEffect.LOSE_REPLY: "lost response",
        StepEffect.FRAGMENT_REPLY: "fragmented response",
    }[action.effect]
    requests = f"{action.method} {action.path}".strip()
    if action.probability < 1:
        requests = f"{100 * action.probability:g}% of {requests or 'requests'}"
    return f"{effect} for {requests}" if requests else effect


class HttpFaultOptions(LinkFaultOptions):
    """Fail or delay HTTP requests. The default is to respond to all of them with status 503.

    Attributes:
        effect: `error` responds with a status and `reset` resets the connection, both without
            forwarding the request. `hold` holds the request back, and `delay-reply` the response.
            `lose-reply` lets the server process the request, and resets the connection instead of
            responding. `fragment-reply` delivers the response in pieces. The other effects need a
            `step` fault.
        status: The status of the injected response. It implies `effect: error`.
        delay: How long data is held back; 1s by default. It implies `effect: delay-reply`.
        method: Affect only requests with this method, such as POST.
        path: Affect only requests with this path. `*` matches any text, and `{name}` one segment.
        probability: The probability that a matching request is affected.
        count: Affect at most this many requests each time that the fault starts.
    """

    effect: StepEffect | UnsetType = UNSET
    status: Annotated[int, Meta(ge=400, le=599)] | UnsetType = UNSET
    delay: PositiveDuration | UnsetType = UNSET
    method: str = ""
    path: str = ""
    probability: Annotated[float, Meta(gt=0, le=1)] = 1.0
    count: Annotated[int, Meta(ge=1)] | UnsetType = UNSET

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error for each invalid or conflicting option of an HTTP fault."""
        yield from super().find_errors()
        effect = self.effective_effect()
        if effect not in REPEATABLE_EFFECTS:
            message = f"`{effect}` starts at one request: use a `step` fault"
            yield OptionError(("effect",), message, OptionCode.CONFLICT)
        for name, applies in (("status", effect.is_error), ("delay", effect in _DELAYS)):
            if getattr(self, name) is not UNSET and not applies:
                message = f"does not apply to the effect `{effect}`: use a separate fault"
                yield OptionError((name,), message, OptionCode.CONFLICT)
        if self.method and not (self.method.isascii() and self.method.isalpha()):
            message = f"expected one method such as POST, got {self.method!r}"
            yield OptionError(("method",), message)
        if self.path and (self.path[0] not in "/*" or "?" in self.path):
            message = f"expected a path without a query, such as /orders/*, got {self.path!r}"
            yield OptionError(("path",), message)
        status = self.status or DEFAULT_STATUS
        is_answer = status < 500 and status not in TRANSIENT_STATUSES
        if is_answer and self.create_resolver().may_select_clients(
            parse_targets(extract_selection(self))
        ):
            message = (
                f"a client would take {status} for the system's answer: use 408, 429 or 5xx, or "
                "exclude the clients with `links` or `clients: false`"
            )
            yield OptionError(("status",), message, OptionCode.CONFLICT)

    def create_resolver(self) -> LinkResolver:
        """Return a resolver that by default selects the requests which the targets receive."""
        return LinkResolver(self.direction, self.clients, target_direction="inbound")

    def effective_effect(self) -> StepEffect:
        """Return the `effect` option, or else the effect that the other options imply."""
        is_delay = self.delay is not UNSET and self.status is UNSET
        return self.effect or (StepEffect.DELAY_REPLY if is_delay else StepEffect.ERROR)


def build_request_action(options: HttpFaultOptions) -> DisruptRequests:
    """Return the action that the options describe, without a tag and links."""
    effect = options.effective_effect()
    return DisruptRequests(
        tag="",
        links=(),
        effect=effect,
        error=str(options.status or DEFAULT_STATUS) if effect.is_error else "",
        delay=(options.delay or DEFAULT_DELAY) if effect in _DELAYS else 0,
        method=options.method.upper(),
        path=options.path,
        count=options.count or None,
        probability=options.probability,
    )


def http_fault(options: HttpFaultOptions) -> FaultDefinition:
    """Define the `http` fault, which fails or delays individual HTTP requests."""
    nemesis = HttpNemesis(options.create_resolver(), build_request_action(options))
    return FaultDefinition(nemesis, catalog.HTTP)
