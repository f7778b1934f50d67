title: Reads fall towards twice those of a plain chain as writes to the same object rise (CRAQ, figures 6 and 8)
description: >
  All clients read one object, and some write it at a given rate. While a write is under way the head
  and the middle hold a dirty version, and must ask the tail which one is committed.
system: {name: craq, managers: 1, ensemble: 0, timeout: 10s, heartbeat: 300ms, failure_timeout: 5s, lease: 6s}
workload: {name: load, keys: 1, writers: 15, write_rate: 100}
concurrency: 315          # 100 readers at each node, as many as keep every node busy also while they wait for the tail
time_limit: 400ms
recovery_time: 0s
service_times:
  request/read: 48.7us    # given: 1 / 20,552 reads a second of one node (figure 5, CR-3)
  versionquery: 9.25us           # calibrated: 0.19 of a read, from what the tail still reads at saturation (figure 8)
  versionreply: 26us           # calibrated: what its asker has with the answer, from the dirty reads there (figure 8)
  request/write: 161.4us  # calibrated: with the ack 1 / 5,514 writes a second of the head (figure 5)
  update: 161.4us         # taken to be that of the head
  ack: 20us               # a guess; only its sum with the above is known
driver_options: {latency: 200us, jitter: 0, fsync: 0, cooldown: 50ms, check_every: 1000000}
