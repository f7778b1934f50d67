"""Interpret the text with which version 1 of the results directory recorded a failure.

The patterns here describe that frozen format. They are never applied to current messages.
"""

from __future__ import annotations

import re
from contextlib import suppress
from pathlib import Path
from typing import cast

from weaklink.harness.base.crash_log_parser import find_fatal_error
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorFields, ErrorInfo, UserError, truncate_middle
from weaklink.harness.base.safe_paths import ensure_inside
from weaklink.harness.contracts.checker import Verdict
from weaklink.harness.contracts.findings import Finding, FindingCode
from weaklink.harness.contracts.system import is_import_path, short_name
from weaklink.harness.plan.schema import Plan
from weaklink.harness.store.error_findings import error_to_finding
from weaklink.harness.store.run_directory import safe_read_bytes
from weaklink.harness.store.run_result import CheckOutcome, make_custom_finding
from weaklink.harness.store.signature import normalize_message, normalize_summary

_LOG_TAIL = re.compile(r"; last lines of .*?: ((?:\n  (?:(?!; node | \(all of it: ).)*)*)")
_PROCESS_CRASH = re.compile(r"node (\S+) ended by itself(?: \((exit code|signal) (\d+)\))?")
_START_FAILURE = re.compile(
    r"node (\S+) (?:(ended before it was|answered \S+ with an error:)"
    r"|(?:not ready|not up|did not answer \S+) in) "
)
_LOG_PATH = re.compile(r"; last lines of .*?([^/\s]+/[^/\s]+): \n")
# Errors whose text contains all their identifying fields. Each group is an error field.
_RECORDED_ERRORS = {
    ErrorCode.OPERATION_NEVER_SUCCEEDED: r"no '(?P<operation>.*?)' has ever worked",
    ErrorCode.JOB_FAILED: r"(?P<node>\S+) ended with code (?P<exit_status>-?\d+); last lines",
    ErrorCode.NO_LEADER: r"the nodes are up, but nobody leads after ",
    ErrorCode.WORKER_TIMEOUT: r"its process gave no sign of life",
    ErrorCode.WORKER_CRASHED: r"worker after worker was lost ",
    ErrorCode.CLEANUP_TIMEOUT: r"some processes have not ended, though they were killed",
    ErrorCode.SIMULATION_DEADLOCK: r"everybody in the simulated world waits ",
    ErrorCode.SIMULATION_STALLED: r"(?P<node>\S+) has not come to rest in ",
    ErrorCode.PORT_IN_USE: r"port \d+(?: \S+){0,2} is in use: ",
    ErrorCode.NO_FREE_PORTS: r"there are no \d+ free ports ",
    ErrorCode.PROXY_LOST: r"the proxy is gone",
}
# The wording of other errors. It shows their code, but a replay must supply their fields.
_ERROR_WORDINGS: dict[str, str] = {
    ErrorCode.AGENT_LOST: r" was lost: ",
    ErrorCode.AGENT_START_FAILED: r": the agent there could not be started ",
    ErrorCode.BACKUP_EMPTY: r": there is nothing in its backup",
    ErrorCode.BUILD_FAILED: r" cannot be built: ",
    ErrorCode.CLIENT_LOGIN_FAILED: r"no login: ",
    ErrorCode.CLIENT_START_FAILED: r"no client can be started: |^the client ",
    ErrorCode.CLOCK_FAULTS_UNAVAILABLE: r"the clock of .+ cannot be moved: ",
    ErrorCode.COMMAND_FAILED: (
        r" ended with code -?\d+: | did not do what it should: |check that commands may be run"
    ),
    ErrorCode.COMMAND_TIMEOUT: r"` was not done in |LazyFS did not say in ",
    ErrorCode.CONTROLLER_CRASHED: r"; its log: ",
    ErrorCode.DEPENDENCY_MISSING: (
        r"there is no .+, where weaklink runs|: there is no program .+ here| is not installed"
        r"|: apt-get install "
    ),
    ErrorCode.DISK_FAULTS_UNAVAILABLE: r"/dev/fuse is not there|syncs cannot be watched here: ",
    ErrorCode.INVALID_FRAME: r"the stream has lost its place|a frame that is no message: ",
    ErrorCode.INVALID_RESPONSE: (
        r"a part of the answer is an error: |the client printed | in the answer to "
        r"| is no answer of Redis' protocol"
    ),
    ErrorCode.JOB_TIMEOUT: r"^\S+ has not ended in ",
    ErrorCode.MOUNT_BUSY: r": data is still in use",
    ErrorCode.MOUNT_FAILED: r": its file system cannot be mounted: ",
    ErrorCode.NETWORK_FAULTS_UNAVAILABLE: r": links cannot be disturbed here: ",
    ErrorCode.NETWORK_SETUP_FAILED: r"^hosts: namespaces: |^reach: |: nft: ",
    ErrorCode.NODE_PROTOCOL_ERROR: r" wrote a line that is no message ",
    ErrorCode.OPEN_FILE_LIMIT: r", and this run needs \S+ or more",
    ErrorCode.PORT_UNAVAILABLE: r"^port .+ is not to be had ",
    ErrorCode.REMOTE_PYTHON_UNSUITABLE: r": its Python does not fit: |: there is no \S*python",
    ErrorCode.RUN_CLOSED: r"the run is over",
    ErrorCode.SIMULATION_UNSUPPORTED: (
        r"can(?:not)? be simulated| is started with | cannot stand beside the simulation: "
    ),
    ErrorCode.SIMULATION_WAIT_TIMEOUT: r" has not (?:come true|ended) within ",
    ErrorCode.SPAWN_FAILED: (
        r" cannot be started \(|: (?:No such file|Permission denied|Exec format)"
    ),
    ErrorCode.SSH_CONFIG_UNSUPPORTED: (
        r" cannot be (?:followed|read): |name an address that can be reached directly"
    ),
    ErrorCode.SSH_CONNECT_FAILED: r"nobody listens at ",
    ErrorCode.SSH_HOST_KEY_REJECTED: r": its host key ",
    ErrorCode.SSH_LOGIN_FAILED: r": it takes no keys|no key to log in with| was not let in with ",
    ErrorCode.UPGRADE_UNAVAILABLE: r"this system has no other version| would be started as before",
    ErrorCode.UPLOAD_FAILED: r"its SSH server has no sftp| could not be (?:filled|sent)",
    ErrorCode.WAL_DAMAGED: r"record \d+ is damaged, and ",
}
_STOP_TIME = re.compile(r"; the run was stopped there, at [\d.]+ s\Z")
_SIMULATED_CRASH = re.compile(r"(\S+) ended by itself with (\w+) in (\S+), line \d+(?:: (.*))?")
_SIMULATOR_ERROR = re.compile(
    r"^time stands still: |list of effects is expected|: expected (?:whole ns|Send, Persist)"
    r"|that its type does not allow"
)
_CHECKER_CRASH = re.compile(r"the checker broke: (\w+): ")
_EXHAUSTED_RESOURCES = {
    "processor time limit of ": FindingCode.TIME_LIMIT,
    "wall-clock time limit of ": FindingCode.TIME_LIMIT,
    "memory limit of ": FindingCode.MEMORY_LIMIT,
    "the machine has no more memory": FindingCode.OUT_OF_MEMORY,
    "a worker process ended by itself ": FindingCode.WORKER_CRASHED,
}
# Findings identify Weaklink's own exceptions by their codes, which version 1 did not record.
_WEAKLINK_EXCEPTIONS = {"UserError", "PlanError", "HistoryError", "WorldError", "InvariantViolated"}


def parse_recorded_error(record: str, run_dir: Path) -> ErrorInfo | None:
    """Convert an error message saved in the old (version 1) results format to an ErrorInfo.

    `record` is the message, and `run_dir` is the run directory with the node logs. Return None if
    the message is not recognized.
    """
    tail = _LOG_TAIL.search(record)
    fields = ErrorFields(log_tail=tail[1] if tail else "")
    if tail and (log := _log_until(tail[1], record, run_dir)):
        fields["fatal_error"] = find_fatal_error(log)
    if crash := _PROCESS_CRASH.match(record):
        status = int(crash[3] or 0) * (-1 if crash[2] == "signal" else 1)
        fields |= {"node": crash[1], "exit_status": status}
        return ErrorInfo(ErrorCode.NODE_CRASHED, crash[0], fields)
    if start := _START_FAILURE.match(record):
        code = ErrorCode.NODE_START_FAILED if start[2] else ErrorCode.NODE_START_TIMEOUT
        return ErrorInfo(code, start[0], fields | {"node": start[1]})
    for code, pattern in _RECORDED_ERRORS.items():
        if match := re.match(pattern, record):
            fields |= cast(ErrorFields, match.groupdict())
            if "exit_status" in fields:
                fields["exit_status"] = int(match["exit_status"])
            return ErrorInfo(code, match[0], fields)
    return None


def _log_until(tail: str, record: str, run_dir: Path) -> str:
    """Return a node's log from its start through the lines that an old error message quotes.

    `record` is the message, which names a log file in `run_dir`, and `tail` is the quoted part.
    Return "" if the file or those lines are not found.
    """
    quoted = tail.split("\n  ")[1:]
    if not quoted or not (path := _LOG_PATH.search(record)):
        return ""
    with suppress(OSError, UserError):
        ensure_inside(run_dir, run_dir / path[1])
        lines = safe_read_bytes(run_dir / path[1]).decode(errors="replace").splitlines()
        shown = list(map(truncate_middle, lines))
        ends = [
            n for n in range(len(quoted), len(lines) + 1) if shown[n - len(quoted) : n] == quoted
        ]
        # Stack traces often end alike. A record starts with the first of a node's crashes.
        crashed_again = record.count(path[1]) > 1 or " times in all" in record
        if ends:
            return "\n".join(lines[: ends[0 if crashed_again else -1]])
    return ""


def parse_recorded_finding(
    check: str, outcome: CheckOutcome, plan: Plan, run_dir: Path
) -> Finding | None:
    """Convert a check's message in the old (version 1) results format to a structured finding.

    Return None if the message alone is not enough to identify the finding.
    """
    record = outcome.message or outcome.summary
    if check == "node-crashes":
        error = parse_recorded_error(record, run_dir)
        return error_to_finding(error) if error else None
    if check == "invariants":
        error = _parse_simulation_error(_STOP_TIME.sub("", record), plan)
        return error_to_finding(error) if error else None
    if outcome.verdict == Verdict.UNKNOWN and (crash := _CHECKER_CRASH.match(record)):
        is_weaklink_error = crash[1] in _WEAKLINK_EXCEPTIONS
        return (
            None
            if is_weaklink_error
            else FindingCode.CHECKER_CRASHED.finding(record, exception=crash[1])
        )
    if outcome.verdict == Verdict.INVALID and _is_python_property(check, plan):
        return FindingCode.PROPERTY_FUNCTION_FAILED.finding(
            record, message=normalize_summary(record)
        )
    if outcome.verdict == Verdict.UNKNOWN:  # Another check need not run out of the same resource.
        for prefix, code in _EXHAUSTED_RESOURCES.items():
            if record.startswith(prefix):
                return code.finding(record)
    is_custom = check in {short_name(name) for name in plan.checkers if is_import_path(name)}
    # Anomalies come from a built-in checker that the user's checker wraps.
    return make_custom_finding(record) if is_custom and not outcome.anomalies else None


def can_recheck(check: str, plan: Plan) -> bool:
    """Return whether a check can be repeated from the saved history alone.

    It cannot if it needs a running system or the user's Python code.
    """
    needs_user_code = is_import_path(plan.workload.name) or _is_python_property(check, plan)
    return check not in ("invariants", "node-crashes") and not needs_user_code


def seed_independent_words(*texts: str) -> tuple[str, ...]:
    """Return the words in `texts` that contain no digit, and so do not vary with the seed."""
    return tuple(word for text in texts for word in text.split() if not re.search(r"\d", word))


def _is_python_property(check: str, plan: Plan) -> bool:
    """Return whether `check` names a property that the plan defines as a Python function."""
    return any(entry.get("name") == check and entry.get("python") for entry in plan.properties)


def _parse_simulation_error(record: str, plan: Plan) -> ErrorInfo | None:
    """Convert an old-format message about a simulated crash or invariant violation to an error.

    Return None if the message is not recognized.
    """
    if crash := _SIMULATED_CRASH.match(record):
        node, exception, function, output = crash.groups("")
        if exception in _WEAKLINK_EXCEPTIONS:
            return None
        fields = ErrorFields(node=node, exception=exception, function=function, output=output)
        return ErrorInfo(ErrorCode.NODE_CRASHED, record, fields)
    if is_import_path(plan.system.name) and not _SIMULATOR_ERROR.search(record):
        return ErrorInfo(ErrorCode.INVARIANT_VIOLATED, record)
    return None


def is_same_failure(
    finding: Finding, record: str, traceback: str, *, same_history: bool, aborted: bool = False
) -> bool:
    """Return whether a replay reproduced a failure that was saved as plain text.

    Version 1 of the results format saved only a message. Every exception name and all program
    output in `finding` must appear in that message.

    At least one piece of positive evidence is also required: matching output, a matching function
    in the traceback, the same history, or the same error code. The wording of `finding` is not
    compared, because it may have changed.

    Args:
        finding: The first finding of the replay.
        record: The message that version 1 saved for the failure.
        traceback: The traceback that version 1 saved, if any.
        same_history: Whether the replay produced the same, non-empty history.
        aborted: Whether an error ended the run. Only then are error codes compared.
    """
    identity = {name: str(value) for name, value in finding.identity.items()}
    if finding.code == FindingCode.CUSTOM:
        return identity.get("message", "") == normalize_summary(record)
    names_weaklink_error = any(name in record for name in _WEAKLINK_EXCEPTIONS)
    if names_weaklink_error and identity.get("exception") in set(ErrorCode):
        del identity["exception"]
    name_matches = [
        identity[name] in record for name in ("exception", "service") if name in identity
    ]
    if "function" in identity:
        name_matches.append(f", in {identity['function'].rpartition('.')[2]}\n" in traceback)
    text_matches = [
        _contains_normalized(record, identity[name])
        for name in ("output", "message", "found", "program")
        if name in identity
    ]
    if tail := _LOG_TAIL.search(record):
        text_matches.append(_last_line(tail[1]) == _last_line(finding.details.get("log_tail", "")))
    wording = _ERROR_WORDINGS.get(finding.code) if aborted else None
    same_code = bool(wording and re.search(wording, record.partition("; last lines of ")[0]))
    is_confirmed = same_history or same_code or bool(text_matches) or "function" in identity
    return all(name_matches + text_matches) and is_confirmed


def _contains_normalized(record: str, normalized: str) -> bool:
    """Return whether the text `record` contains every fixed part of the message `normalized`.

    In a normalized message, "#" and "node" stand for numbers and node names that vary.
    """
    words = " ".join(record.split())
    return all(part.strip() in words for part in re.split(r"#|\bnode\b", normalized))


def _last_line(log: str) -> str:
    """Return the last line of a log, with variable parts such as numbers masked."""
    return normalize_message(log.strip().rpartition("\n")[2])
