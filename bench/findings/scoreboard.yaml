# The rows of docs/generated/scoreboard.md. scoreboard.py describes the fields.
- plan: postgres-12-write-skew
  database: PostgreSQL
  version: "12.3"
  jepsen_version: "12.3"
  control: [system.version=13.2]
  findings:
    - name: postgres-serializable
      text: Write skew at serializable
      source: "[report](https://jepsen.io/analyses/postgresql-12.3)"
      kind: defect
      violation: G2-item
      graph: write skew
- plan: postgres-write-skew
  database: PostgreSQL
  version: "12.3"
  jepsen_version: "12.3"
  control: [system.isolation=serializable, system.version=13.2]
  findings:
    - name: postgres-repeatable-read
      text: Repeatable read is snapshot isolation, and allows write skew
      source: "[report](https://jepsen.io/analyses/postgresql-12.3)"
      kind: documented
      violation: G2-item
      graph: write skew
- plan: postgres-long-fork
  database: PostgreSQL
  version: "17.4"
  jepsen_version: 17.4 on Amazon RDS
  control: [workload.replica_read_ratio=0]
  findings:
    - name: postgres-long-fork
      text: A primary and its standby show commits in different orders
      source: "[report](https://jepsen.io/analyses/amazon-rds-for-postgresql-17.4)"
      kind: defect
      violation: G-nonadjacent/long-fork
      graph: long fork

- plan: mysql-repeatable-read
  database: MySQL
  version: 8.0.33
  jepsen_version: 8.0.34
  control: [system.isolation=serializable]
  findings:
    - name: mysql-non-repeatable-read
      text: Non-repeatable read at repeatable read
      source: "[report](https://jepsen.io/analyses/mysql-8.0.34)"
      kind: documented
      violation: unrepeatable
      graph: read one key twice
    - name: mysql-non-monotonic-view
      text: A transaction sees one write of another, and then misses a second
      source: "[report](https://jepsen.io/analyses/mysql-8.0.34)"
      kind: documented
      violation: G-single/non-monotonic-view
      graph: and then missed a second
    - name: mysql-lost-update
      text: Lost update at repeatable read
      source: "[report](https://jepsen.io/analyses/mysql-8.0.34)"
      kind: documented
      violation: lost-update
      graph: lost update

- plan: mariadb-lost-update
  database: MariaDB and Galera
  version: Debian's 10.11.19
  jepsen_version: "10.11"
  control: [system.settings.innodb_snapshot_isolation=on]
  findings:
    - name: mariadb-lost-update
      text: Lost update at repeatable read
      source: "[report](https://jepsen.io/analyses/mysql-8.0.34)"
      kind: defect
      violation: lost-update
      graph: lost update
- plan: galera-unsynced
  database: MariaDB and Galera
  version: Debian's 10.11.19
  jepsen_version: 12.1.2
  control: [system.settings.innodb_flush_log_at_trx_commit=1]
  findings:
    - name: galera-38974
      text: With an unsynced log, commits are lost when all nodes crash
      source: "[MDEV-38974](https://jepsen.io/analyses/mariadb-galera-cluster-12.1.2)"
      kind: documented
      violation: element-lost
      graph: acknowledged elements lost
- plan: galera-stale-reads
  database: MariaDB and Galera
  version: Debian's 10.11.19
  jepsen_version: 12.1.2
  control: [system.settings.wsrep_sync_wait=15]
  findings:
    - name: galera-38999
      text: A healthy cluster serves stale reads
      source: "[MDEV-38999](https://jepsen.io/analyses/mariadb-galera-cluster-12.1.2)"
      kind: documented
      violation: real-time-conflict
      graph: stale read

- plan: mongodb-duplicate-appends
  database: MongoDB
  version: 4.2.6
  jepsen_version: 4.2.6
  control: [system.version=4.2.8]
  findings:
    - name: mongodb-duplicates
      text: A transaction takes effect twice, at the strongest settings
      source: "[report](https://jepsen.io/analyses/mongodb-4.2.6), SERVER-48307"
      kind: defect
      violation: duplicate-elements
      graph: took effect twice
- plan: mongodb-retrocausal
  database: MongoDB
  version: 4.2.6
  jepsen_version: 4.2.6
  control: [system.version=4.2.8]
  findings:
    - name: mongodb-retrocausal
      text: A transaction reads its own future write
      source: "[report](https://jepsen.io/analyses/mongodb-4.2.6)"
      kind: defect
      violation: future-read
      graph: before it made it
    - name: mongodb-cycle
      text: Transactions read each other's writes
      source: "[report](https://jepsen.io/analyses/mongodb-4.2.6)"
      kind: defect
      violation: G1c
      graph: writes in a circle
- plan: mongodb-default-concerns
  database: MongoDB
  version: 4.2.6
  jepsen_version: 4.2.6
  control: [system.txn_read_concern=snapshot, system.write_concern=majority]
  findings:
    - name: mongodb-default-concerns
      text: With the default concerns, committed transactions are lost
      source: "[report](https://jepsen.io/analyses/mongodb-4.2.6)"
      kind: documented
      violation: incompatible-order
      graph: in different orders
- plan: mongodb-snapshot-reads
  database: MongoDB
  version: 4.2.6
  jepsen_version: 4.2.6
  control: [system.read_only_write_concern=majority]
  findings:
    - name: mongodb-snapshot-reads
      text: Read-only transactions get no snapshot isolation without a majority write concern
      source: "[report](https://jepsen.io/analyses/mongodb-4.2.6)"
      kind: documented
      violation: incompatible-order
      graph: in different orders
- plan: mongodb-rollback
  database: MongoDB
  version: 4.2.6
  jepsen_version: 3.6.4
  control: [system.write_concern=majority]
  findings:
    - name: mongodb-rollback
      text: Writes that less than a majority acknowledged are rolled back
      source: "[report](https://jepsen.io/analyses/mongodb-3-6-4)"
      kind: documented
      violation: element-lost
      graph: acknowledged elements lost
- plan: mongodb-dirty-reads
  database: MongoDB
  version: 4.2.6
  jepsen_version: 2.6.7
  control: [system.read_concern=linearizable]
  findings:
    - name: mongodb-dirty-reads
      text: Default reads from the primary return writes that never commit
      source: "[post](https://aphyr.com/posts/322-jepsen-mongodb-stale-reads)"
      kind: documented
      violation: real-time-conflict
      graph: stale read

- plan: nats-corrupt-block
  database: NATS
  version: 2.12.1
  jepsen_version: 2.12.1
  control: ["nemesis.1={fault: kill, targets: n1, at: 7s, duration: 2s}"]
  findings:
    - name: nats-7549
      text: Flipped bits in one server's message block lose messages on that replica
      source: "[#7549](https://github.com/nats-io/nats-server/issues/7549)"
      kind: defect
      violation: element-missing-on-node
      graph: Acknowledged elements are missing at the end
- plan: nats-corrupt-snapshot
  database: NATS
  version: 2.12.1
  jepsen_version: 2.12.1
  control: ["nemesis.3={fault: kill, targets: n1, at: 12s, duration: 300ms}"]
  findings:
    - name: nats-7556
      text: A damaged snapshot makes a server delete its copy of the stream
      source: "[#7556](https://github.com/nats-io/nats-server/issues/7556)"
      kind: defect
      violation: element-missing-on-node
      graph: Acknowledged elements are missing at the end
- plan: nats-all-lose-power
  database: NATS
  version: 2.12.1
  jepsen_version: 2.12.1
  control: [system.sync_interval=always]
  findings:
    - name: nats-7564
      text: Acknowledged messages are lost when all servers lose power
      source: "[#7564](https://github.com/nats-io/nats-server/issues/7564)"
      kind: documented
      violation: element-lost
      graph: Acknowledged elements are missing at the end
- plan: nats-split-brain
  database: NATS
  version: 2.12.1
  jepsen_version: 2.12.1
  control: [system.sync_interval=always]
  findings:
    - name: nats-7567
      text: One power failure leaves replicas with different messages
      source: "[#7567](https://github.com/nats-io/nats-server/issues/7567)"
      kind: defect
      violation: element-missing-on-node
      graph: Acknowledged elements are missing at the end

- plan: etcd-lock
  database: etcd
  version: 3.4.3
  jepsen_version: 3.4.3
  control: [workload.fenced=true]
  findings:
    - name: etcd-lock
      text: Locks do not provide mutual exclusion
      source: "[#11457](https://github.com/etcd-io/etcd/issues/11457)"
      kind: documented
      violation: stale-holder-write
      graph: after it had lost the lock
- plan: etcd-lock-expired
  database: etcd
  version: 3.4.3
  jepsen_version: 3.4.3
  control: ["nemesis=[]"]
  findings:
    - name: etcd-lock-expired
      text: A lock is granted to a client whose lease has expired
      source: "[#11456](https://github.com/etcd-io/etcd/issues/11456)"
      kind: defect
      violation: two-lock-holders
      graph: held the lock at once
- plan: etcd-serializable-reads
  database: etcd
  version: 3.4.3
  jepsen_version: 0.4.1
  control: [system.read_mode=strong]
  findings:
    - name: etcd-stale-reads
      text: Reads from a member's local state are stale
      source: "[#741](https://github.com/etcd-io/etcd/issues/741)"
      kind: documented
      violation: real-time-conflict
      graph: stale read

- plan: redis-failover
  database: Redis
  version: 6.2.5
  jepsen_version: 2.6.13
  control: ["nemesis=[]"]
  findings:
    - name: redis-sentinel
      text: An isolated primary acknowledges writes, and discards them when Sentinel demotes it
      source: "[post](https://aphyr.com/posts/283-call-me-maybe-redis)"
      kind: documented
      violation: element-lost
      graph: acknowledged elements lost
- plan: redis-wait
  database: Redis
  version: 6.2.5
  jepsen_version: a prototype of 2013
  control: ["nemesis=[]"]
  findings:
    - name: redis-wait
      text: Writes that `WAIT` confirmed on a majority are lost in a failover
      source: "[post](https://aphyr.com/posts/307-call-me-maybe-redis-redux)"
      kind: documented
      violation: element-lost
      graph: acknowledged elements lost

- plan: rabbitmq-autoheal
  database: RabbitMQ
  version: 3.8.12
  jepsen_version: 3.3.0
  control: [system.queue=quorum, system.partitions=pause_minority]
  findings:
    - name: rabbitmq-partition
      text: Mirrored queues lose confirmed messages after a partition
      source: "[post](https://aphyr.com/posts/315-jepsen-rabbitmq)"
      kind: documented
      violation: element-lost
      graph: never dequeued
