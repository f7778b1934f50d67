title: Each write passes the chain in order, and is answered by the tail
description: >
  Plain chain replication without faults, ten clients at once; `nodes` is set by the claims.
system: {name: craq, apportioned: false}
workload: {name: register, keys: 5}
time_limit: 10s
concurrency: 10
rate: 200
