"""A build is repeated only if another one has set its tag at the same time."""

from unittest.mock import Mock

import pytest

from weaklink.apps.compose.containers.project import BUILD_ATTEMPTS, EngineProject
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError


@pytest.mark.parametrize(
    ("log", "attempts"),
    [('failed to solve: image "a:1": already exists', BUILD_ATTEMPTS), ("exit code: 1", 1)],
)
def test_only_a_conflict_is_retried(log: str, attempts: int) -> None:
    run = Mock(
        side_effect=InfrastructureError("cannot build", code=ErrorCode.BUILD_FAILED, log_tail=log)
    )
    with pytest.raises(InfrastructureError):
        EngineProject._run_build(Mock(_run_compose=run), {}, "build")
    assert run.call_count == attempts
