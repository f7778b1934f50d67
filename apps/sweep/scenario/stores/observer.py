"""Observe all stores of a cluster together."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator, Mapping
from functools import partial

from msgspec import Struct

from weaklink.apps.sweep.effects.records import ChangeKind, Effects, TableChange
from weaklink.apps.sweep.scenario.ports import StoreUnavailableError
from weaklink.apps.sweep.scenario.stores.changes import TableComparer, merge_changes
from weaklink.apps.sweep.scenario.stores.discovery import StoreInventory
from weaklink.apps.sweep.scenario.stores.ignored import IgnoreRules
from weaklink.apps.sweep.scenario.stores.redis import RedisReader
from weaklink.apps.sweep.scenario.stores.sqlite import CommitCounter, SqliteReader
from weaklink.apps.sweep.scenario.stores.stubs import StubReader
from weaklink.apps.sweep.scenario.stores.tables import (
    EMPTY_TABLE,
    StoreAccessError,
    StoreReader,
    StoreTables,
    SupportsSequences,
)
from weaklink.apps.sweep.scenario.stores.times import TimeFrame
from weaklink.apps.sweep.scenario.stores.values import ValueFormatter
from weaklink.apps.sweep.session_spec import StoreCoverage
from weaklink.harness.base.log import redact

READ_TIMEOUT_S = 10.0
FIRST_READ_TIMEOUT_S = 60.0  # The first read fetches every table.
SKIPPED_SEQUENCE_VALUES = 101  # Enough that the new IDs do not overlap with those of other runs.


class StoreSnapshot(Struct, frozen=True):
    """The tables of each service, at a time in seconds since the epoch."""

    time: float
    stores: dict[str, StoreTables]
    counters: dict[str, Mapping[str, CommitCounter]] = {}  # As in `SqliteReader`.


class StoreObserver:
    """The `EffectObserver` of a set of readers.

    Args:
        started_s: When a restored system first started, in seconds since the epoch.
    """

    def __init__(self, inventory: StoreInventory, rules: IgnoreRules, started_s: float = 0) -> None:
        self._inventory = inventory
        self._rules = rules
        self._start = started_s or time.time()
        self._lock = asyncio.Lock()
        self._latest: dict[str, StoreTables] = {}
        self._timeouts_s: dict[str, float] = {}
        self._refusals: dict[str, str] = {}
        self._oversized: set[str] = set()

    @property
    def coverage(self) -> StoreCoverage:
        readers = self._inventory.readers
        observed = tuple(
            name
            for name, reader in readers.items()
            if name not in self._refusals
            and (self._latest.get(name) or not isinstance(reader, SqliteReader))
        )

        failed = [*self._inventory.failed.items(), *self._refusals.items()]
        for name, reader in readers.items():
            problems = sorted(reader.problems)
            failed += [(name, f"a part of {name} cannot be read: {text}") for text in problems]

        services = self._inventory.services
        embedded = (name for name, reader in readers.items() if isinstance(reader, SqliteReader))
        return StoreCoverage(
            observed,
            tuple(self._list_omissions()),
            tuple((services.get(name, name), redact(reason)) for name, reason in failed),
            tuple(embedded),
            tuple(sorted(self._oversized)),
            opaque=tuple(name for name in self._inventory.http_services if name not in observed),
            programs=tuple(self._inventory.programs),
        )

    def _list_omissions(self) -> Iterator[str]:
        yield from self._inventory.omitted
        servers = [
            reader for reader in self._inventory.readers.values() if isinstance(reader, RedisReader)
        ]
        for pattern in self._inventory.redis_patterns:
            if all(pattern in server.unmatched for server in servers):
                yield f"{pattern} in `observe.redis` matches no key"
        yield from self._rules.list_notes()

    async def take_snapshot(self) -> StoreSnapshot:
        async with self._lock:
            for name, reader in self._inventory.readers.items():
                if name not in self._refusals:
                    await self._read_store(name, reader)
            readers = self._inventory.readers.items()
            counters = {
                name: reader.counters
                for name, reader in readers
                if isinstance(reader, SqliteReader)
            }
            return StoreSnapshot(time.time(), dict(self._latest), counters)

    async def _read_store(self, name: str, reader: StoreReader) -> None:
        start = time.monotonic()
        timeout_s = self._timeouts_s.get(name, FIRST_READ_TIMEOUT_S)
        try:
            async with asyncio.timeout(timeout_s):
                try:
                    self._latest[name] = await _read_or_close(reader)
                except Exception:  # The connection may date from before a restart.
                    self._latest[name] = await _read_or_close(reader)
            tables = self._latest[name].items()
            self._oversized |= {
                f"{name}.{table.name}" for table, contents in tables if contents.rows is None
            }
            # After a restart, every table is fetched again.
            self._timeouts_s.setdefault(name, READ_TIMEOUT_S + 2 * (time.monotonic() - start))
        except TimeoutError:
            raise StoreUnavailableError(f"{name} did not respond in {timeout_s:.0f} s") from None
        except Exception as error:  # A client library can raise anything.
            reason = f"{name} cannot be read: {str(error) or type(error).__name__}"
            if not isinstance(error, StoreAccessError) or name in self._latest:
                raise StoreUnavailableError(redact(reason)) from error
            self._refusals[name] = f"{reason.rstrip('.')}; put a valid login in the service's `url`"

    async def advance_sequences(self) -> None:
        """Skip some values of all sequences and auto-increment counters, as rollbacks would.

        Servers outside the run stay unchanged, as do sequences that the login may not change.

        Raises:
            StoreUnavailableError: If a server does not respond.
        """
        await self.take_snapshot()  # Reconnects, and finds the logins that are refused.
        async with self._lock:
            for name, reader in self._inventory.readers.items():
                is_writable = name in self._inventory.private_servers and name not in self._refusals
                if is_writable and isinstance(reader, SupportsSequences):
                    try:
                        async with asyncio.timeout(FIRST_READ_TIMEOUT_S):
                            await reader.advance_sequences(SKIPPED_SEQUENCE_VALUES)
                    except Exception as error:  # A client library can raise anything.
                        await reader.close()
                        reason = f"the sequences of {name} cannot be advanced: {error!r}"
                        raise StoreUnavailableError(redact(reason)) from error

    def compare(
        self,
        before: StoreSnapshot,
        after: StoreSnapshot,
    ) -> Effects:
        utc_offset_s = time.localtime(after.time).tm_gmtoff
        times = TimeFrame(self._start, before.time, after.time, utc_offset_s)
        formatter = ValueFormatter(times, redact)
        return merge_changes(
            change
            for store, tables in after.stores.items()
            if tables is not before.stores[store]
            for change in self._compare_store(store, before.stores[store], tables, formatter)
        )

    def count_commits(self, before: StoreSnapshot, after: StoreSnapshot) -> dict[str, int]:
        totals = {}
        for store, counters in after.counters.items():
            counts = [
                counter.count_since(before.counters[store].get(path, CommitCounter()))
                for path, counter in counters.items()
            ]
            if None not in counts:
                totals[store] = sum(filter(None, counts))
        return totals

    def _compare_store(
        self, store: str, before: StoreTables, after: StoreTables, formatter: ValueFormatter
    ) -> Iterator[TableChange]:
        kind = ChangeKind.INSERT
        if isinstance(reader := self._inventory.readers[store], StubReader):
            kind = ChangeKind.CALL
            after = reader.drop_repeats(before, after)
        for table in {**before, **after}:
            old = before.get(table, EMPTY_TABLE)
            new = after.get(table, EMPTY_TABLE)
            if old is not new:
                is_ignored = partial(self._rules.is_ignored, store, table.name)
                comparer = TableComparer(store, table.name, formatter, is_ignored, kind)
                yield from comparer.compare(old, new)

    async def close(self) -> None:
        for reader in self._inventory.readers.values():
            await reader.close()


async def _read_or_close(reader: StoreReader) -> StoreTables:
    try:
        return await reader.read()
    except BaseException:  # An interrupted transaction would keep its locks.
        await reader.close()
        raise
