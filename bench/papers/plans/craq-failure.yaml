title: A lost node costs its share of the reads until it is back; writes wait until it is missed (CRAQ, figures 10 to 12)
description: >
  A saturated chain loses one node after another: reads go on at those that are left. Writes stop until
  the manager takes the node for lost and its lease is over. A node that is back copies what it lacks, and
  joins as the tail. Detection and lease are the defaults: 0.5 and 0.6 s.
system: {name: craq, managers: 1, ensemble: 0, timeout: 2s}
workload: {name: load, keys: 500, writers: 8, write_rate: 100}
nemesis:
  - {fault: kill, targets: n2, at: 2s, duration: 2s}
concurrency: 98
time_limit: 6s
recovery_time: 0s
service_times:                    # ten times those of craq-mixed.yaml, so that there is ten times less to simulate
  request/read: 487us     # given (figure 5)
  versionquery: 92.5us           # calibrated (figure 8)
  versionreply: 260us          # calibrated (figure 8)
  request/write: 1614us   # calibrated (figure 5)
  update: 1614us          # taken to be that of the head
  ack: 200us              # a guess
driver_options: {latency: 200us, jitter: 0, fsync: 0, warmup: 1s, cooldown: 50ms, check_every: 100000}
