"""Parse the assertions that nodes report through the Antithesis SDKs.

An SDK appends JSON lines to the file that an environment variable names. It reports an assertion
the first time that it is true and the first time that it is false. If it can, it also declares
assertions before they are reached. The format is the same in every language:
https://antithesis.com/docs/using_antithesis/sdk/fallback/
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from typing import Any, Literal, get_args

from msgspec import Struct

from weaklink.harness.base.errors import truncate_middle

SDK_OUTPUT_VARIABLE = "ANTITHESIS_SDK_LOCAL_OUTPUT"
# In the node's directory. Each incarnation has a separate file, because some SDKs truncate it.
ASSERTION_FILE_GLOB = "assertions-*.jsonl"

ALWAYS = "always"
ALWAYS_OR_UNREACHABLE = "always_or_unreachable"
SOMETIMES = "sometimes"
REACHABLE = "reachable"
UNREACHABLE = "unreachable"
# The coverage of an assertion in a run, best first.
AssertionCoverage = Literal["seen", "never true", "never reached"]
COVERAGE_ORDER: tuple[AssertionCoverage, ...] = get_args(AssertionCoverage)
SEEN, NEVER_TRUE, NEVER_REACHED = COVERAGE_ORDER
_KINDS = {  # by the SDKs' `assert_type` and `must_hit`
    ("always", True): ALWAYS,
    ("always", False): ALWAYS_OR_UNREACHABLE,
    ("sometimes", True): SOMETIMES,
    ("sometimes", False): SOMETIMES,
    ("reachability", True): REACHABLE,
    ("reachability", False): UNREACHABLE,
}
# Go's SDK fails this one itself, since Antithesis needs cgo. It says nothing about the program.
_SDK_INTERNAL_ASSERTION = "Go application under test compiled with CGO enabled"
_LINE_PREFIX = '{"antithesis_'  # Every line starts with this.
_FALSE_CONDITION = re.compile(r'"condition":\s*false')
_NOT_A_FAILURE = re.compile(r'"hit":\s*false|"assert_type":\s*"sometimes"')
_MAX_TEXT_LENGTH = 2_000  # Longer strings are truncated.


class AssertionReport(Struct, frozen=True):
    """A node's report of one assertion.

    Attributes:
        kind: The kind of assertion, such as "always" or "sometimes".
        message: The message that identifies the assertion.
        holds: The value of the condition, or None if the assertion was only declared.
        where: The source location, or "".
        details: The details as JSON, or "".
    """

    kind: str
    message: str
    holds: bool | None = None
    where: str = ""
    details: str = ""

    @property
    def has_failed(self) -> bool:
        """Whether this assertion result shows a bug, because the condition was false.

        A `sometimes` assertion never fails in this way, because its condition needs to be true only
        once.
        """
        return self.holds is False and self.kind != SOMETIMES


def assertion_output_env(directory: str, incarnation: int) -> dict[str, str]:
    """Return the environment variable that makes the Antithesis SDK write assertions to a file.

    The file is in `directory`. Each start of the node (`incarnation`) gets a separate one.

    >>> assertion_output_env("/run/n1", 2)
    {'ANTITHESIS_SDK_LOCAL_OUTPUT': '/run/n1/assertions-2.jsonl'}
    """
    return {
        SDK_OUTPUT_VARIABLE: f"{directory}/{ASSERTION_FILE_GLOB.replace('*', str(incarnation))}"
    }


def parse_assertion_line(line: str) -> AssertionReport | None:
    """Parse one line of SDK output, and return None if it is not an assertion.

    If a killed process left an incomplete record at the start of the line, that part is skipped.

    Raises:
        ValueError: If the line cannot be parsed and may be a failed assertion.
    """
    for text in (line, line[max(0, line.rfind(_LINE_PREFIX)) :]):
        try:
            payload = json.loads(text, strict=False)  # SDKs write NaN and literal tabs.
            return (
                _parse_assertion(payload["antithesis_assert"])
                if "antithesis_assert" in payload
                else None
            )
        except (ValueError, RecursionError, TypeError, KeyError, AttributeError):
            continue
    if (
        "antithesis_assert" in line
        and _FALSE_CONDITION.search(line)
        and not _NOT_A_FAILURE.search(line)
    ):
        raise ValueError(_sanitize_text(line))
    return None


def merge_coverage(
    coverage: dict[str, AssertionCoverage], other: Mapping[str, AssertionCoverage]
) -> None:
    """Merge `other` into `coverage`, keeping each assertion's best result.

    From best to worst, the results are "seen", "never true" and "never reached".
    """
    for message, state in other.items():
        coverage[message] = min(state, coverage.get(message, state), key=COVERAGE_ORDER.index)


def find_uncovered_assertions(coverage: Mapping[str, AssertionCoverage]) -> dict[str, list[str]]:
    """Return the assertions' messages, grouped under "never true" and "never reached".

    >>> find_uncovered_assertions({"a": SEEN, "b": NEVER_TRUE})
    {'never true': ['b']}
    """
    by_state: dict[str, list[str]] = {NEVER_TRUE: [], NEVER_REACHED: []}
    for message, state in sorted(coverage.items()):
        by_state.get(state, []).append(message)
    return {state: messages for state, messages in by_state.items() if messages}


def _parse_assertion(payload: dict[str, Any]) -> AssertionReport | None:
    """Parse an `antithesis_assert` JSON object. Return None for the SDK's internal assertion."""
    kind = _KINDS[payload["assert_type"], bool(payload["must_hit"])]
    if payload["message"] == _SDK_INTERNAL_ASSERTION:
        return None
    holds = {REACHABLE: True, UNREACHABLE: False}.get(kind, bool(payload.get("condition")))
    details = json.dumps(payload["details"], ensure_ascii=False) if payload.get("details") else ""
    location = _format_location(payload.get("location") or {})
    return AssertionReport(
        kind,
        _sanitize_text(payload["message"]),
        holds if payload["hit"] else None,
        _sanitize_text(location),
        _sanitize_text(details),
    )


def _format_location(location: dict[str, Any]) -> str:
    """Format a source location, or return "" if it is unknown.

    Without instrumentation, the Java and .NET SDKs report a line number of 0 or less.
    """
    line = location.get("begin_line")
    function = location.get("function")
    if not isinstance(line, int) or line <= 0:
        return ""
    return f"{location.get('file')}:{line}" + (f", in {function}" if function else "")


def _sanitize_text(value: object) -> str:
    """Truncate a string and replace unpaired surrogates, which a history cannot store."""
    return truncate_middle(str(value), _MAX_TEXT_LENGTH).encode(errors="replace").decode()
