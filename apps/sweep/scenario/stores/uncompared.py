"""Notice changes to lasting data that no snapshot includes, so that a sweep can report a gap."""

from __future__ import annotations

import time
from collections.abc import Mapping
from typing import NamedTuple

from msgspec.structs import replace

from weaklink.apps.sweep.scenario.stores.discovery import StoreInventory
from weaklink.apps.sweep.scenario.stores.ignored import IgnoreRules
from weaklink.apps.sweep.scenario.stores.redis import RedisReader
from weaklink.apps.sweep.session_spec import FILES_TABLE, StoreCoverage
from weaklink.harness.drivers.live.platforms.host import HostGroup


class DataCheckpoint(NamedTuple):
    time_s: float
    redis_digests: Mapping[str, str | None]  # By URL. None if the server cannot be read.


class UncomparedDataMonitor:
    """Watches the files in volumes, and the Redis servers of a plan without `observe.redis`.

    A queue drains and a cache expires, so only a change of the keys without an expiry counts.
    """

    def __init__(self, hosts: HostGroup, inventory: StoreInventory, rules: IgnoreRules) -> None:
        self._hosts = hosts
        self._inventory = inventory
        self._rules = rules
        self._servers: set[str] = set()
        self._files: dict[str, tuple[str, ...]] = {}

    async def take_checkpoint(self) -> DataCheckpoint:
        digests = {}
        for url in self._inventory.unnamed_redis:
            reader = RedisReader(url, (), lambda *_: True)
            try:
                digests[url] = await reader.hash_lasting_keys()
            finally:
                await reader.close()
        return DataCheckpoint(time.monotonic(), digests)

    async def note_changes(self, since: DataCheckpoint) -> None:
        for url, digest in (await self.take_checkpoint()).redis_digests.items():
            if not digest or digest != since.redis_digests[url]:
                self._servers.add(self._inventory.unnamed_redis[url])
        if self._hosts.kind != "containers":
            return
        from weaklink.apps.sweep.scenario.stores.volumes import list_volume_sources

        for name, source in list_volume_sources(self._hosts, self._inventory.programs):
            if not self._rules.is_ignored(name, FILES_TABLE):
                if files := await source.find_other_files(time.monotonic() - since.time_s):
                    self._files[name] = files

    def extend_coverage(self, stores: StoreCoverage) -> StoreCoverage:
        return replace(stores, unnamed=tuple(sorted(self._servers)), written_files=self._files)
