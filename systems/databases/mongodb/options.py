"""The options of `mongodb`."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Meta

from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.options import Duration, Period
from weaklink.systems.databases.options import DatabaseOptions, PositiveInt

MongoWriteConcern = Literal["majority", "default"] | PositiveInt


class MongoOptions(DatabaseOptions):
    """Options of `mongodb`. A concern that is `default` is left to the server.

    Attributes:
        shards: The number of shards, each a replica set of `nodes` members. With 0, the system is
            one replica set.
        read_concern: The read concern outside transactions.
        read_preference: Which members answer reads outside transactions.
        txn_read_concern: The read concern of transactions.
        write_concern: How many members must acknowledge a write or a commit.
        read_only_write_concern: The write concern of transactions that only read, if it differs.
        retry_for: Enables the driver's retries of reads, writes and transactions, and extends the
            time limit of an operation by this much. `timeout` then limits each request.
        statement_pause: The longest random pause after each statement of a transaction.
        election_timeout: How long the primary may be silent before a member calls an election.
    """

    shards: Annotated[int, Meta(ge=0, le=26)] = 0  # Each shard is named after a letter.
    read_concern: Literal["linearizable", "majority", "local", "available", "default"] = (
        "linearizable"
    )
    read_preference: Literal[
        "primary", "primaryPreferred", "secondary", "secondaryPreferred", "nearest"
    ] = "primary"
    txn_read_concern: Literal["snapshot", "majority", "local", "default"] = "snapshot"
    write_concern: MongoWriteConcern = "majority"
    read_only_write_concern: MongoWriteConcern | None = None
    retry_for: Duration = 0
    statement_pause: Duration = 0
    election_timeout: Period = 2 * SECOND


class MongoServiceOptions(MongoOptions):
    """Options of `mongodb` as a service, which is a single server with MongoDB's own defaults."""

    election_timeout: Period = 10 * SECOND
