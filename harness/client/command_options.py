"""The options of the workload `command`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated

from msgspec import Meta

from weaklink.harness.base.options import EnvironmentValue, OneOrMany, OsString, VariableName
from weaklink.harness.client.requests import CommandArgv
from weaklink.harness.contracts.workload import WorkloadOptions


class CommandOptions(WorkloadOptions):
    """A command, such as an end-to-end test, whose HTTP requests `weaklink sweep` examines.

    Attributes:
        command: The program and its arguments. A placeholder such as `{api}` is that service's URL.
        environment: Variables for the command, besides `BASE_URL` and `WEAKLINK_<SERVICE>_URL`.
            Their values may contain placeholders.
        cwd: The directory in which the command runs. By default, the current directory.
        repeated: The labels of the requests that clients send again after an error, such as
            `POST /webhooks/payment`. Repeating one must not repeat its effects.
    """

    command: Annotated[CommandArgv, Meta(min_length=1)]
    environment: Mapping[VariableName, EnvironmentValue] = {}
    cwd: OsString = ""
    repeated: OneOrMany[str] = ()
