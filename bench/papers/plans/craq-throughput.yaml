title: Reads grow with the chain under CRAQ, and not under plain chain replication (CRAQ, figure 5)
description: >
  As many clients as saturate every node. The nodes' costs are stated below; how many reads and writes
  a second come out of them is the protocol's doing.
system: {name: craq, managers: 1, ensemble: 0, timeout: 10s, heartbeat: 300ms, failure_timeout: 5s, lease: 6s}
workload: {name: load, keys: 100}
concurrency: 25n
time_limit: 400ms
recovery_time: 0s
service_times:
  request/read: 48.7us    # given: 1 / 20,552 reads a second of one node (figure 5, CR-3)
  request/write: 161.4us  # calibrated: with the ack 1 / 5,514 writes a second of the head (figure 5, CRAQ-3)
  update: 161.4us         # taken to be that of the head
  ack: 20us               # a guess; only its sum with the above is known
  versionquery: 9.25us           # calibrated: 0.19 of a read (figure 8)
  versionreply: 26us           # calibrated (figure 8)
driver_options: {latency: 200us, jitter: 0, fsync: 0, cooldown: 50ms, check_every: 1000000}
