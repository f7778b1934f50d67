"""Start plan.yaml for test_container_checkpoints.py, in the namespaces of a private engine.

The arguments are the store, the checkpoint to restore, and steps. A step is `save NAME`, or a node
and a shell script that runs in it. An empty store is created, and lasts until the file `done`
exists.
"""

from __future__ import annotations

import os
import subprocess
import sys
import time
from contextlib import closing
from pathlib import Path

from weaklink.apps.checkpoints.store import CheckpointStore
from weaklink.apps.cluster.application import ApplicationCluster
from weaklink.apps.cluster.config import extend_config
from weaklink.apps.compose.containers.hosts import ContainerHosts
from weaklink.harness.build.build import load_plan
from weaklink.harness.drivers.live.blocking_cluster import BlockingCluster
from weaklink.harness.interactive.protocol import ClusterSetup
from weaklink.harness.interactive.session import build_config


def run_steps(store: Path, checkpoint: str, steps: list[str]) -> None:
    directory = Path(f"results/{os.getpid()}")
    directory.mkdir(parents=True)
    config = build_config(ClusterSetup(load_plan(Path("plan.yaml")), directory))
    config = extend_config(config, checkpoint_store=store, restored_checkpoint=checkpoint)
    with BlockingCluster(config, lambda op: None, print) as running:
        cluster = running.environment.cluster
        assert isinstance(cluster, ApplicationCluster)
        assert isinstance(cluster.hosts, ContainerHosts)
        for step in steps:
            target, _, argument = step.partition(" ")
            if target == "save":
                running.run_coroutine(cluster.checkpoints.save(argument))
            else:
                prefix = cluster.hosts.project.get_exec_prefix(target)
                subprocess.run([*prefix, "sh", "-ec", argument], check=True)


if __name__ == "__main__":
    store, checkpoint, *steps = sys.argv[1:]
    if store:
        run_steps(Path(store), checkpoint, steps)
    else:
        with closing(CheckpointStore()) as new_store:
            os.write(sys.stdout.fileno(), bytes(new_store.path) + b"\n")
            while not os.path.exists("done"):
                time.sleep(0.1)
