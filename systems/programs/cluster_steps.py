"""The options that say how to form and operate a program's cluster: requests and commands."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping
from typing import Any, ClassVar

from msgspec import field

from weaklink.harness.base.options import (
    OneOrMany,
    OptionCode,
    OptionError,
    OptionPath,
    Options,
    OsString,
)
from weaklink.harness.clients.grpc_status import GrpcStatus
from weaklink.harness.clients.request_rendering import PLACEHOLDER_PATTERN, check_placeholders
from weaklink.harness.clients.requests import (
    BODY_KEYS,
    CONDITION_KEYS,
    HTTP_METHODS,
    CommandArgv,
    GrpcMethodName,
    HttpRequest,
    StatusCode,
    check_statuses,
)
from weaklink.harness.clients.response import check_paths

# The values of a step's `node`, besides the names of nodes.
TARGET = "target"
CONTACT = "contact"
LEADER = "leader"


class ClusterStep(HttpRequest):
    """An HTTP request, a gRPC call or a command that forms or operates a cluster.

    Attributes:
        call: Instead of an HTTP request, a gRPC method, such as `Cluster/Join`.
        message: The fields of that call's request.
        ok_on: Further statuses that mean success, such as 409 or `ALREADY_EXISTS`.
        command: Instead of a request, a command that must exit with status 0.
        node: The node that receives the request, or on whose host the command runs: `target`,
            `contact`, `leader`, or a name. Without it, a command runs on the controller's machine,
            and a request of `post_start` goes to the first node that accepts it.
        capture: Values to take from the response or the output, as `name: path`, for use as
            placeholders. The step fails if one is null or an empty list.
        match: A regular expression that the response or the output must contain. Each named group,
            as in `(?P<id>[0-9]+)`, is captured.
    """

    ALTERNATIVE_KEYS: ClassVar[tuple[str, ...]] = (*HTTP_METHODS, "call", "command")

    call: GrpcMethodName = ""
    message: Mapping[str, Any] = {}
    ok_on: OneOrMany[StatusCode | GrpcStatus] = ()  # type: ignore[assignment]
    command: CommandArgv = field(default_factory=list)
    match: str = ""

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error for each key that does not apply, and for an invalid `match`."""
        yield from super().find_errors()
        unused = (*CONDITION_KEYS, "value_path", "expect")
        yield from self.reject_keys(unused, "does not apply here: use `capture` or `match`")
        if self.command:
            http_keys = (*BODY_KEYS, "headers", "ok_on", "fail_on", "not_found_on")
            yield from self.reject_keys(http_keys, "does not apply to a command")
        else:
            yield from check_statuses(("ok_on",), self.ok_on, is_grpc=bool(self.call))
        if self.call:
            message = "does not apply to a gRPC call, which takes `message` and `ok_on`"
            yield from self.reject_keys((*BODY_KEYS, "fail_on", "not_found_on"), message)
        else:
            yield from self.reject_keys(("message",), "applies only to a gRPC `call`")
        try:
            self.list_captured_names()
        except re.error as error:
            yield OptionError(("match",), f"invalid regular expression: {error}")

    def list_captured_names(self) -> list[str]:
        """Return the placeholders that this step defines."""
        return [*self.capture, *re.compile(PLACEHOLDER_PATTERN.sub("x", self.match)).groupindex]

    def check_templates(self, path: OptionPath, names: Collection[str]) -> Iterator[OptionError]:
        """Yield an error for each invalid path, and each placeholder that is not in `names`."""
        for key in (*self.ALTERNATIVE_KEYS, *BODY_KEYS, "message", "headers", "match"):
            yield from check_placeholders((*path, key), getattr(self, key), names)
        yield from check_paths(path, self, names)


ClusterSteps = ClusterStep | list[OsString | int | ClusterStep]


def list_steps(option: ClusterSteps | None) -> list[ClusterStep]:
    """Return the steps of an option, which may be one step, a bare command, or a list of steps."""
    if isinstance(option, ClusterStep):
        return [option]
    arguments: CommandArgv = [item for item in option or () if not isinstance(item, ClusterStep)]
    if arguments:
        return [ClusterStep(command=arguments)]
    return [item for item in option or () if isinstance(item, ClusterStep)]


class ProgramMembership(Options):
    """How a node leaves the cluster, and how it returns as a new member with an empty disk.

    Attributes:
        find: Asks `contact` for the members. The target is one if `match` or `capture` finds it.
            The other operations can use the captured values, such as its ID.
        leave: Removes the target from the cluster.
        before_start: Announces the new member before it starts.
        command: The command of a new member, if it is not the program's `command`.
        extra_args: Arguments to append to the command of a new member.
        after_start: Adds the new member once it has started. The default is the program's `join`.
    """

    find: ClusterStep
    leave: ClusterSteps
    before_start: ClusterSteps | None = None
    command: CommandArgv = field(default_factory=list)
    extra_args: CommandArgv = field(default_factory=list)
    after_start: ClusterSteps | None = None

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error if `find` cannot tell whether the others consider the target a member."""
        if not (self.find.match or self.find.capture):
            message = 'needs `match` or `capture` to find the target, as in match: "{node}"'
            yield OptionError(("find",), message, OptionCode.MISSING_KEY)
        if self.find.node not in ("", CONTACT, LEADER):
            message = f"expected {CONTACT} or {LEADER}: a removed node cannot answer"
            yield OptionError(("find", "node"), message, OptionCode.CONFLICT)
        message = "does not apply: an error must not be mistaken for a list without the target"
        yield from self.find.reject_keys(("fail_on",), message, ("find",))
