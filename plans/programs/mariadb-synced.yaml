title: MariaDB with default settings loses no acknowledged write in a power failure
description: >
  Like mariadb-unsynced, but with the default of `innodb_flush_log_at_trx_commit = 1`. No acknowledged
  write is lost. A register would not be linearizable, because InnoDB lets other clients read a commit
  while it is being synced. From Debian: mariadb-server.
system:
  command: [sh, -c, "test -d {data}/mysql || mariadb-install-db --datadir={data} --skip-test-db
    --auth-root-authentication-method=normal; exec mariadbd --datadir={data} --socket=../socket --pid-file=$PWD/pid
    --port={client} --skip-grant-tables --skip-networking=0 --innodb-flush-log-at-trx-commit=1"]
  timeout: 3s
  startup_timeout: 120s    # the first start creates the system tables, with 20,000 writes
  client:
    sql: {url: "mysql://root@{address}:{client}/mysql"}
driver: live
nodes: 1
workload: {name: set, delete_ratio: 0}
nemesis:
  - {fault: lose-unsynced, targets: n1, at: 3s, duration: 500ms, every: 6s}
time_limit: 16s
concurrency: 5
rate: 50
