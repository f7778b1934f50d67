"""The options that workloads with custom operations share, in YAML and in Python."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from weaklink.harness.base.json_path import find_path_error
from weaklink.harness.base.options import OneOrMany, OptionError, convert_options
from weaklink.harness.clients.request_outcome import HttpDeclarations
from weaklink.harness.clients.requests import ResponseCondition, StatusCode, check_statuses
from weaklink.harness.interfaces.workload import WorkloadOptions


class CustomWorkloadOptions(WorkloadOptions):
    """What the responses to the HTTP requests of all operations mean.

    Attributes:
        unknown_if: Conditions under which the outcome of any HTTP request is unknown.
        fail_if: Conditions under which any HTTP request had no effect, such as `{status: 4xx}`.
        ok_on: Further statuses that confirm any HTTP request, such as 202. A redirect confirms only
            a write.
    """

    unknown_if: OneOrMany[ResponseCondition] = ()
    fail_if: OneOrMany[ResponseCondition] = ()
    ok_on: OneOrMany[StatusCode] = ()

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error for each malformed path in a condition."""
        for key in ("unknown_if", "fail_if"):
            for condition in getattr(self, key):
                if error := find_path_error(condition.path):
                    yield OptionError((key,), error)
                yield from check_statuses((key,), condition.status)


def parse_declarations(options: Mapping[str, Any]) -> HttpDeclarations:
    """Return the declarations among the valid `options` of a workload with custom operations."""
    keys = HttpDeclarations.__struct_fields__
    declared = convert_options(
        CustomWorkloadOptions, {key: options[key] for key in keys if key in options}
    )
    return HttpDeclarations(declared.unknown_if, declared.fail_if, declared.ok_on)
