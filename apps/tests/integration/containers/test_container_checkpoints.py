"""Checkpoints of Compose projects, saved and restored by different processes."""

from __future__ import annotations

import json
import os
from pathlib import Path

import psutil

from apps.tests.support.container_engines import (
    DOCKER_GROUP,
    PODMAN,
    REMOTE_TCP,
    EngineSession,
    on_engines,
)

MAIN = ("python", Path(__file__).with_name("checkpoint_main.py"))
PROJECT = {
    "compose.yaml": """
        services:
          app:
            build: app
            expose: [80]
            volumes: ["data:/data", "./site:/site", "./note:/note", /emptied]
            depends_on: {seed: {condition: service_completed_successfully}}
          seed: {image: busybox, command: sh -c 'echo seed >>/data/f', volumes: ["data:/data"]}
          cache: {image: "redis:7", command: redis-server --save "" --requirepass maple}
          db: {image: "postgres:17", environment: {POSTGRES_PASSWORD: maple}}
        volumes: {data: {}}
    """,
    "app/Dockerfile": "FROM busybox\nRUN mkdir /emptied && touch /emptied/f /new\nCMD httpd -f",
    "plan.yaml": "system: {compose: compose.yaml}\nworkload: {operations: {read: {get: /}}}",
    "site/f": "site\n",
    "site/old": "",
    "note": "note\n",
}
REDIS = "cache1 REDISCLI_AUTH=maple redis-cli"
SQL = "db1 PGPASSWORD=maple psql -h 127.0.0.1 -U postgres -qtAc"
PREPARE = (
    "app1 rm /new /emptied/f /site/old; echo layer >/f; chown 12:34 /data; chmod 750 /data",
    f"{SQL} 'create table t (n int)'",
)
READ = (
    "app1 cat /data/f /site/f /note /f; stat -c %u.%g.%a /data",
    "app1 for path in /new /emptied/f /site/old; do test ! -e $path; done",
    f"{REDIS} lrange list 0 -1",
    f"{SQL} 'select n from t'",
)


def append_everywhere(number: int) -> list[str]:
    return [
        f"app1 for path in /data/f /site/f /note /f; do echo {number} >>$path; done",
        f"{REDIS} rpush list {number} >/dev/null",
        f"{SQL} 'insert into t values ({number})'",
    ]


@on_engines(DOCKER_GROUP, PODMAN, REMOTE_TCP)
def test_parallel_restores_have_the_data_of_their_checkpoints(engine: EngineSession) -> None:
    engine.write_files(PROJECT)
    owner = engine.start(*MAIN, "", "")
    assert owner.stdout
    store = owner.stdout.readline().strip()
    steps = [*PREPARE, *append_everywhere(1), "save a", *append_everywhere(2), "save b"]
    assert engine.run(*MAIN, store, "", *steps, *append_everywhere(3)).returncode == 0
    first, second = (json.loads(Path(store, name, "images.json").read_text()) for name in "ab")
    assert first["cache1"] == second["cache1"]  # Redis writes only to its volume.

    restores = {
        "1 4": engine.start(*MAIN, store, "a", *append_everywhere(4), *READ),
        "1 2 5": engine.start(*MAIN, store, "b", *append_everywhere(5), *READ),
    }

    for numbers, process in restores.items():
        output, errors = process.communicate()
        expected = "seed N site N note N layer N 12.34.750 N N".replace("N", numbers)
        assert output.split() == expected.split(), errors
    assert sorted(os.listdir(engine.directory / "site")) == ["f", "old"]
    for name in ("site/f", "note"):
        assert (engine.directory / name).read_text() == PROJECT[name]
    (engine.directory / "done").touch()
    assert owner.wait() == 0
    assert not [resource for resource in engine.list_resources() if "checkpoint" in resource]


@on_engines(DOCKER_GROUP, PODMAN, REMOTE_TCP)
def test_checkpoints_are_removed_after_their_owner_is_killed(engine: EngineSession) -> None:
    service = "{image: busybox, command: httpd -f, expose: [80]}"
    engine.write_files(PROJECT | {"compose.yaml": f"services: {{app: {service}}}"})
    before = engine.list_resources()
    owner = engine.start(*MAIN, "", "")
    assert owner.stdout
    assert engine.run(*MAIN, owner.stdout.readline().strip(), "", "save a").returncode == 0
    kinds = {resource.split()[0] for resource in engine.list_resources() - before}
    assert kinds >= {"image", "volume"}

    psutil.Process(owner.pid).children()[0].kill()

    assert engine.wait_for_leftovers(before) == set()
    assert not engine.client.api.images(all=True, filters={"label": "weaklink.project"})
