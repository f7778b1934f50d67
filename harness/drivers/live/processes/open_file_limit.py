"""The limit on open files."""

from __future__ import annotations

import resource

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError

USUAL_LIMIT = 1024  # The default on Linux. That of macOS, 256, is too low for relayed connections.


def ensure_open_file_limit(count: int) -> None:
    """Raise this process's soft limit on open files to `count`, and if possible to USUAL_LIMIT.

    Raises:
        InfrastructureError: If the hard limit is lower.
    """
    soft_limit, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    if max(count, USUAL_LIMIT) <= soft_limit or soft_limit == resource.RLIM_INFINITY:
        return
    if count > hard_limit != resource.RLIM_INFINITY:
        problem = f"too many open files: only {hard_limit} files may be open at a time (ulimit -n)"
        raise InfrastructureError(
            f"{problem}, and this run needs {count} or more", code=ErrorCode.OPEN_FILE_LIMIT
        )
    usual = USUAL_LIMIT if hard_limit == resource.RLIM_INFINITY else min(USUAL_LIMIT, hard_limit)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(count, usual), hard_limit))
