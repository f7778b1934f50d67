"""The options of the workload `command`."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Annotated

from msgspec import Meta

from weaklink.harness.base.json_path import find_path_error
from weaklink.harness.base.options import (
    EnvironmentValue,
    OneOrMany,
    OptionError,
    OsString,
    VariableName,
)
from weaklink.harness.clients.requests import CommandArgv, ResponseCondition, check_statuses
from weaklink.harness.interfaces.workload import WorkloadOptions

# In place of a program: a person sends the requests. The argument is the terminal's socket.
INTERACTIVE_COMMAND = "--interactive"


class CommandOptions(WorkloadOptions):
    """A command, such as an end-to-end test, whose HTTP requests `weaklink sweep` examines.

    Attributes:
        command: The program and its arguments. A placeholder such as `{api}` is that service's URL.
        environment: Variables for the command, besides `BASE_URL` and `WEAKLINK_<SERVICE>_URL`.
            Their values may contain placeholders.
        cwd: The directory in which the command runs. By default, the current directory.
        repeated: The labels of the requests that clients send again after an error, such as
            `POST /webhooks/payment`. Repeating one must not repeat its effects.
        fail_if: Conditions under which a response reports a failure although its status is below
            400, such as `{path: ok, equals: false}`. They apply to all of the command's requests.
    """

    command: Annotated[CommandArgv, Meta(min_length=1)]
    environment: Mapping[VariableName, EnvironmentValue] = {}
    cwd: OsString = ""
    repeated: OneOrMany[str] = ()
    fail_if: OneOrMany[ResponseCondition] = ()

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error for each malformed path in `fail_if`."""
        yield from super().find_errors()
        for condition in self.fail_if:
            if error := find_path_error(condition.path):
                yield OptionError(("fail_if",), error)
            yield from check_statuses(("fail_if",), condition.status)
