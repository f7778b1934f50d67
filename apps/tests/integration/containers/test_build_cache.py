"""Results in a build context do not change the image."""

from __future__ import annotations

import pytest

from apps.tests.support.container_engines import DOCKER, PODMAN, EngineSession, on_engines

FILES = {
    "Dockerfile": "FROM busybox\nCOPY . /app\n"
    "RUN test ! -e /app/results -a ! -e /app/secret1 && cat /proc/sys/kernel/random/uuid >/id\n"
    "CMD cat /id; exec httpd -f -h /app\n",
    ".dockerignore": "secret[0-9]\n",
    "secret1": "",
    "compose.yaml": "services: {web: {build: ., ports: ['80']}}",
    "plan.yaml": "system: {compose: compose.yaml}\nworkload: {operations: {a: {get: /plan.yaml}}}\n"
    "checkers: [availability]\ntime_limit: 1s\n",
}


@on_engines(DOCKER, PODMAN)
@pytest.mark.parametrize("variables", [{"DOCKER_BUILDKIT": "0"}, {}], ids=["classic", "default"])
def test_only_the_users_changes_cause_a_build(
    engine: EngineSession, variables: dict[str, str]
) -> None:
    def read_build_id() -> str:
        run = engine.run_plan("plan.yaml", "--junit-xml", "junit.xml", **variables)
        return (engine.directory / run.directory / "web1/node.log").read_text()

    engine.write_files(FILES)
    first = read_build_id()
    assert read_build_id() == first
    engine.write_files({"new.txt": ""})
    assert read_build_id() != first
