# Failures of real systems that appeared in runs, and whose cause nothing has confirmed. None was
# reproduced without Weaklink, so each may also be a fault of Weaklink, of a plan or of the machine.
# Confirmed bugs are in docs/bugs-found.md.
- system: MariaDB 10.11.19 with Galera
  failure: >-
    After a kill among schema changes, `mariadbd --wsrep-recover` found its position, and then hung
    in `tpool::waitable_task::disable` while it shut down, so the node never started.
- system: Redis 8.8.0
  failure: It refused to start, with `the truncated file is not the last file`, after three torn writes.
  notes: >-
    With `appendfsync everysec`, each start cut the log at the same offset, and the next power failure
    undid that. Probably Redis begins a new log file before it has synced the truncation.
- system: Redis 7.4.7
  failure: After a power failure as a rewrite began, the manifest named a log file that did not exist.
  notes: >-
    The run had `strict_directories`, which undid one change. Probably Redis renames the manifest
    before it has synced the creation of that file. Common file systems keep this order.
- system: MariaDB 10.11.19 with Galera
  failure: >-
    Among schema changes on an overloaded machine, one node's replicated `ALTER TABLE` and a
    background task both waited for metadata locks, and the cluster accepted no more writes.
  notes: It occurred once, in `test_spellings_and_tasks_change_nothing`, without a virtual column.
- system: MongoDB 4.2.6
  failure: A server aborted with `Fatal Assertion 18822` when it was stopped during its start.
- system: MySQL 8.3.0, 8.4.2 and 9.0.1
  failure: A segmentation fault, with the same seed and spellings on each version.
  notes: >-
    On 8.4.2, it was in `THD::~THD` as a connection closed, with the spelling `two-phase` and no
    faults but schema changes. On 9.0.1, it was during a `SELECT`.
- system: MySQL 8.3.0
  failure: After kills and torn writes, the replica lacked 5 of 102 keys.
  notes: >-
    The run had `two-phase` and `add-first-column`, and could fit bug 06 of the blind test. Its logs
    and plan were not kept, and ten similar runs passed.
- system: MySQL 8.4.2
  failure: >-
    The replica did not report its state. Its worker waited for a metadata lock, after recovery had
    found a prepared transaction.
- system: MySQL 8.4.2, RabbitMQ 4.2.5 and ZooKeeper 3.8.0
  failure: >-
    One run of each failed with `strict_directories`. MySQL did not start, because a file of its
    binary log was missing.
  notes: No control ran.
- system: NATS 2.10.25 and 2.11.0
  failure: One replica kept acknowledged messages.
- system: NATS 2.10.25
  failure: >-
    After filtered purges, a backup and a clean restart, a compressed stream lacked 1,610 other
    messages on all replicas.
  notes: No control ran.
- system: NATS 2.12.0
  failure: Conditional writes were rejected for good, probably after atomic batches.
- system: NATS 2.12.1
  failure: One replica kept erased messages.
- system: NATS 2.12.1
  failure: >-
    After a crash and then a clean restart, the server logged `unable to recover keys`, and lost
    encrypted streams.
  resembles: https://github.com/nats-io/nats-server/pull/7678
- system: NATS 2.12.1, 2.14.0, 2.14.3 and 2.14.5
  failure: >-
    After a power failure or torn writes, replicas lacked their oldest messages, up to 2,139,
    despite `sync_interval: always`.
  notes: On 2.12.1 and 2.14.0, a purge came first. On 2.14.3, the stream was compressed.
  resembles: https://github.com/nats-io/nats-server/pull/8475
- system: NATS 2.14.3
  failure: A queue did not deliver its last message within 45 s, although the stream had it.
  notes: >-
    Two servers had damaged files. The previous message was delivered only when this one was
    published.
- system: Patroni 4.1.5
  failure: After a period of 80% packet loss, a standby received no data for 90 s.
- system: RabbitMQ 4.1.3
  failure: In two runs, a membership change that power failures had interrupted did not finish.
  notes: >-
    In one, a broker exited while Mnesia started. In the other, a queue did not answer the request
    to remove a member.
- system: RabbitMQ 4.2.4
  failure: >-
    After many power failures, a follower kept failing the assertion `FstIdx < LastApplied` in
    `ra_server`. Its crash reports raised the memory alarm, which blocked all publishers.
- system: RabbitMQ 4.2.5
  failure: >-
    A broker that had rejoined did not start after a power failure, with `{case_clause,{ok,[]}}`
    while it read its feature flags.
  notes: >-
    The file was apparently never synced. A real operating system would have written it in the 90 s
    that had passed.
- system: RabbitMQ 4.2.5
  failure: >-
    A starting broker exited with `incompatible_feature_flags` and `noconnection` when two peers
    were killed.
- system: RabbitMQ 4.2.5
  failure: Queues never served again, apparently after a power failure during their declaration.
- system: ZooKeeper 3.8.0
  failure: >-
    A server that was killed just after it had created a transaction log exited with an
    `EOFException` while it read that log's header.
- system: MySQL 8.0.29
  failure: After a kill, the primary had lost acknowledged writes to two keys.
  notes: The task `add-first-column` had run, so the cause may be the instant `ADD COLUMN`.
- system: NATS 2.14.0
  failure: A work queue never delivered two acknowledged messages, after delays between its servers.
  notes: The messages were sent with `atomic-batch`, and read with `consumer-priority-group`.
