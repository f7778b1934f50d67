"""The limit on open files."""

from __future__ import annotations

import resource

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError


def allow_files(count: int) -> None:
    """Raise this process's soft limit on open files to at least `count`.

    Raises:
        InfrastructureError: If the hard limit is lower.
    """
    now, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    if count <= now or now == resource.RLIM_INFINITY:
        return
    if count > most != resource.RLIM_INFINITY:
        what = f"too many open files: only {most} files may be open at a time (ulimit -n)"
        raise InfrastructureError(
            f"{what}, and this run needs {count} or more", code=ErrorCode.OPEN_FILE_LIMIT
        )
    resource.setrlimit(resource.RLIMIT_NOFILE, (count, most))
