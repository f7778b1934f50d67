"""The exception for a bug in the Python code with which a user tests an application."""

from __future__ import annotations

from weaklink.apps.codes import AppErrorCode
from weaklink.harness.base.errors import FatalClientError


class WorkloadCodeError(FatalClientError):
    """A Python workload or property has a bug. The message names the file and the line."""

    code: str = AppErrorCode.WORKLOAD_CODE_ERROR
