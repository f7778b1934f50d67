title: MariaDB with innodb_snapshot_isolation provides snapshot isolation
description: >
  Like galera-lost-update, but with the setting that is the default since MariaDB 11.6.2. A
  transaction fails if it changes a row that is newer than its snapshot. See
  https://mariadb.com/docs/server/server-usage/storage-engines/innodb/innodb-system-variables#innodb_snapshot_isolation
system: {name: galera, settings: {innodb_snapshot_isolation: on}}
driver: live
nodes: 3
workload: {name: append, keys: 1, max_txn_length: 2, level: snapshot-isolation}
time_limit: 6s
concurrency: 9
rate: 200
recovery_time: 1s
