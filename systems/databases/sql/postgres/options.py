"""The options of `postgres` and `patroni`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Literal

from weaklink.systems.databases.sql.options import SqlOptions


class PostgresOptions(SqlOptions):
    """Options of `postgres`.

    Attributes:
        isolation: The isolation level of every transaction.
        wal_segment_mb: The size of each file of the write-ahead log (`initdb --wal-segsize`).
    """

    isolation: Literal["read committed", "repeatable read", "serializable"] = "read committed"
    wal_segment_mb: Literal[1, 2, 4, 8, 16, 32, 64] = 16


class PatroniOptions(PostgresOptions):
    """Options of `patroni`.

    Attributes:
        dynamic: Patroni's dynamic configuration, such as `{synchronous_mode: on}`.
    """

    dynamic: Mapping[str, Any] = {}
