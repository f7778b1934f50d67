title: Read throughput scales with chain length in CRAQ, but not in a plain chain (CRAQ, figure 5)
description: >
  The clients saturate every node. Throughput follows from the protocol and the service times below.
system: {name: craq, managers: 1, ensemble: 0, timeout: 10s, heartbeat: 300ms, failure_timeout: 5s, lease: 6s}
workload: {name: load, keys: 100}
concurrency: 25n
rate: unlimited
time_limit: 400ms
recovery_time: 0s
service_times:
  request/read: 48.7us    # from the paper: one node serves 20,552 reads/s (figure 5, CR-3)
  request/write: 161.4us  # calibrated: with the ack, the head handles 5,514 writes/s (figure 5, CRAQ-3)
  update: 161.4us         # assumed equal to the head's time
  ack: 20us               # an estimate; only its sum with the write time is known
  versionquery: 9.25us           # calibrated: 0.19 of a read (figure 8)
  versionreply: 26us           # calibrated (figure 8)
driver_options: {latency: 200us, jitter: 0, fsync: 0, cooldown: 50ms, check_every: 1000000}
