"""Which projects on an engine belong to dead runs."""

from __future__ import annotations

import pytest

from weaklink.apps.compose.containers.leftovers import select_dead_projects

LABELS = {"weaklink.project": "weaklink-0123456789ab", "weaklink.created": "1000"}
NODE = {"Labels": {**LABELS, "weaklink.node": "api1"}, "State": "running", "Status": "Up"}
RUNNING, CREATED, DISCONNECTED, KILLED = (
    {"Labels": LABELS, "State": state, "Status": status}
    for state, status in (
        ("running", "Up"),
        ("created", "Created"),
        ("exited", "Exited (0) 1 second ago"),
        ("exited", "Exited (137) 1 second ago"),
    )
)


@pytest.mark.parametrize(
    ("containers", "age_s", "is_dead"),
    [
        ([NODE, RUNNING, DISCONNECTED], 10_000, False),
        ([], 1, False),
        ([CREATED], 1, False),
        ([KILLED], 1, False),  # The helper that has found the engine's files to be others.
        ([DISCONNECTED], 1, True),
        ([NODE, KILLED, KILLED], 1, True),
        ([], 10_000, True),
    ],
)
def test_project_is_dead_without_a_helper(
    containers: list[dict[str, object]], age_s: int, is_dead: bool
) -> None:
    volumes = [{"Labels": LABELS}, {"Labels": {"weaklink.project": "a label of the user's"}}]
    dead = select_dead_projects({"container": containers, "volume": volumes}, 1000 + age_s)
    expected = [LABELS["weaklink.project"]] if is_dead else []
    assert [project.name for project in dead] == expected


def test_checkpoints_are_kept_while_any_project_lives() -> None:
    images = [{"Labels": {**LABELS, "weaklink.project": "weaklink-checkpoints-a_1"}}]
    helper = {"Labels": LABELS, "State": "running"}
    assert select_dead_projects({"image": images, "container": [helper]}, 10_000) == []
    assert len(select_dead_projects({"image": images}, 10_000)) == 1
