title: Read throughput falls toward twice a plain chain's as writes rise (CRAQ, figures 6 and 8)
description: >
  Readers share one object with writers that update it at a fixed rate. While a write is in
  progress, the head and the middle have a dirty version, and must query the tail for the committed
  version.
system: {name: craq, managers: 1, ensemble: 0, timeout: 10s, heartbeat: 300ms, failure_timeout: 5s, lease: 6s}
workload: {name: load, keys: 1, writers: 15, write_rate: 100}
concurrency: 315          # 100 readers per node keep it busy even while some wait for the tail
rate: unlimited
time_limit: 400ms
recovery_time: 0s
service_times:
  request/read: 48.7us    # from the paper: one node serves 20,552 reads/s (figure 5, CR-3)
  versionquery: 9.25us           # calibrated: 0.19 of a read, from the tail's read rate at saturation (figure 8)
  versionreply: 26us           # calibrated: from the dirty read rate at saturation (figure 8)
  request/write: 161.4us  # calibrated: with the ack, the head handles 5,514 writes/s (figure 5)
  update: 161.4us         # assumed equal to the head's time
  ack: 20us               # an estimate; only its sum with the write time is known
driver_options: {latency: 200us, jitter: 0, fsync: 0, cooldown: 50ms, check_every: 1000000}
