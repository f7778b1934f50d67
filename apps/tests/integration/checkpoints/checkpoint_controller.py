"""A controller for test_checkpoints.py. It reads calls of `Controller` as JSON lines.

Its arguments are the run's directory, the store ("" creates one), the checkpoint to restore, and
"private" or "shared", which says whether it may use namespaces.
"""

from __future__ import annotations

import asyncio
import json
import sys
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

from weaklink.apps.checkpoints.store import CheckpointError, CheckpointStore
from weaklink.apps.cluster.application import ApplicationCluster
from weaklink.apps.cluster.config import extend_config
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.build.build import load_plan
from weaklink.harness.drivers.live.blocking_cluster import BlockingCluster
from weaklink.harness.drivers.live.platforms.namespaces import unshare
from weaklink.harness.interactive.protocol import ClusterSetup
from weaklink.harness.interactive.session import build_config
from weaklink.nemesis.actions import CLIENTS


class Controller:
    def __init__(self, cluster: ApplicationCluster) -> None:
        self._cluster = cluster

    async def save(self, name: str) -> str:
        try:
            await self._cluster.checkpoints.save(name)
        except CheckpointError as error:
            return str(error)
        return "saved"

    async def shell(self, script: str) -> str:
        url = f"http://{await self.get_endpoint()}"
        opener = build_opener(ProxyHandler({}))
        return await asyncio.to_thread(lambda: opener.open(url, script.encode()).read().decode())

    async def get_endpoint(self) -> str:
        return self._cluster.network.routes[CLIENTS]["app1"].endpoint("client")

    async def list_calls(self) -> str:
        return " ".join(str(call.idempotency_key) for call in self._cluster.stubs.calls)


def reply(text: object) -> None:
    print(json.dumps(str(text)), flush=True)  # noqa: T201


def main(directory: str, store: str, checkpoint: str, isolation: str) -> None:
    if isolation == "private":
        unshare.enter_user_namespace()
    else:
        unshare.has_admin_capability = lambda: False
    config = build_config(ClusterSetup(load_plan(Path("plan.yaml")), Path(directory)))
    own_store = None if store else CheckpointStore()
    path = own_store.path if own_store else Path(store)
    config = extend_config(config, checkpoint_store=path, restored_checkpoint=checkpoint)
    with BlockingCluster(config, lambda op: None, reply) as running:
        assert isinstance(running.environment.cluster, ApplicationCluster)
        controller = Controller(running.environment.cluster)
        reply("started")
        for method, *args in map(json.loads, sys.stdin):
            reply(running.run_coroutine(getattr(controller, method)(*args)))


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except InfrastructureError as error:
        reply(f"{error.code}: {error}")
