"""Build programs, services and their parts from plain data, as a plan would."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from weaklink.harness.base.options import OptionErrors, convert_options, format_path
from weaklink.systems.programs.client_config import ClientOptions
from weaklink.systems.programs.program import ProgramSystem
from weaklink.systems.programs.program_options import ProgramOptions

# The `client` of a program, for the workloads `register` and `load`.
REGISTER_CLIENT = {
    "http": {"read": {"get": "/{key}"}, "write": {"put": "/{key}", "text": "{value}"}}
}


def make_program(nodes: int = 3, **options: Any) -> ProgramSystem:
    return ProgramSystem(nodes, convert_options(ProgramOptions, options))


def client_options(**options: Any) -> ClientOptions:
    return convert_options(ClientOptions, options)


def option_errors(build: Callable[[], object]) -> list[tuple[str, str]]:
    """Return the dotted path and the code of each error that `build` raises."""
    with pytest.raises(OptionErrors) as raised:
        build()
    return [(format_path(error.path), error.code) for error in raised.value.errors]
