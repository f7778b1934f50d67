title: MariaDB with default settings loses nothing in a power failure
description: >
  Like mariadb-unsynced, but with the default of `innodb_flush_log_at_trx_commit = 1`.
  From Debian: mariadb-server.
system:
  command: [sh, -c, "test -d {data}/mysql || mariadb-install-db --datadir={data} --skip-test-db
    --auth-root-authentication-method=normal; exec mariadbd --datadir={data} --socket=../socket --pid-file=$PWD/pid
    --port={client} --skip-grant-tables --skip-networking=0 --innodb-flush-log-at-trx-commit=1"]
  timeout: 3s
  client:
    sql:
      url: mysql://root@{address}:{client}/mysql
      setup: create table if not exists weaklink (k int primary key, v int) engine=InnoDB
      read: select v from weaklink where k = {key}
      write: replace into weaklink values ({key}, {value})
driver: live
nodes: 1
workload: {name: register, keys: 3}
nemesis:
  - {fault: lose-unsynced, targets: n1, at: 3s, duration: 500ms, every: 6s}
time_limit: 16s
concurrency: 5
rate: 50
