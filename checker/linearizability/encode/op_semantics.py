"""A model's interpretation of operation names and errors, encoded as integers."""

from __future__ import annotations

from typing import NamedTuple

from weaklink.checker.linearizability.encode.arrays import IntColumn

# Result modes: how an operation's result relates to its argument. See `Model.echo_ops` and
# `Model.ignored_result_ops`.
RESULT_IGNORED = 0  # The result carries no information.
RESULT_ANY = 1  # The result may be anything.
RESULT_ECHOES_ARG = 2  # The result is the argument, or null.
ARG_PREDICTS_RESULT = 3  # The argument is the result, or null.

NAME_ID, FAILURE_ID, RESULT_MODE, STRING_COUNT = range(4)


class OpSemantics(NamedTuple):
    """How a model interprets the lines of a history, in a form that kernels can read.

    Attributes:
        op_info: Four integers for each f in the history. NAME_ID is the index of the model's name
            for it, or -1 if there is none. FAILURE_ID is the index of its name if it fails, or -1
            if a failure carries no information. RESULT_MODE is one of the modes above. STRING_COUNT
            is the number of strings that it takes, or 0 for any argument.
        error_info: Two flags for each error: whether a failure with this error is informative
            without an observed value, and with one.
        cas_id: The index of the name "cas", or -2.
        takes_process: 1 if the process is part of an operation's class.
        is_split: 1 if the history is partitioned by key.
    """

    op_info: IntColumn
    error_info: IntColumn
    cas_id: int
    takes_process: int
    is_split: int
