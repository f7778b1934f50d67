title: A Galera node answers with old values, in a healthy cluster
description: >
  A node acknowledges a commit once all others have received it, and they apply it later. Until then
  they answer with the old value. Each client reads at one node after the other what it writes at its
  own. https://mariadb.com/docs/server/ref/mdb/system-variables/wsrep_sync_wait
system: galera
driver: live
nodes: 3
workload: {name: register, keys: 1, round_robin_reads: true}
time_limit: 10s
concurrency: 3
recovery_time: 1s
expect: {linearizable: invalid}
