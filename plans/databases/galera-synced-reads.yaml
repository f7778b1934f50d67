title: Galera with wsrep_sync_wait=15 is linearizable
description: >
  Like galera-stale-reads, but each statement first waits until its node has applied all earlier
  commits. See https://mariadb.com/docs/server/ref/mdb/system-variables/wsrep_sync_wait
system: {name: galera, settings: {wsrep_sync_wait: 15}}
driver: live
nodes: 3
workload: {name: register, keys: 1, round_robin_reads: true}
time_limit: 10s
concurrency: 3
rate: unlimited
recovery_time: 1s
