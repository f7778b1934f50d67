title: A clean read is faster than a dirty read, which is faster than a write (CRAQ, figure 9)
description: >
  A few clients read and write one object. The load is light, so there is almost no queueing.
system: {name: craq, managers: 1, ensemble: 0, timeout: 10s, heartbeat: 300ms, failure_timeout: 5s, lease: 6s}
workload: {name: load, keys: 1, writers: 2, write_rate: 60}
concurrency: 8
rate: unlimited
time_limit: 1s
recovery_time: 0s
service_times:                    # as in craq-mixed.yaml
  request/read: 48.7us    # from the paper (figure 5)
  versionquery: 9.25us           # calibrated (figure 8)
  versionreply: 26us           # calibrated (figure 8)
  request/write: 161.4us  # calibrated (figure 5)
  update: 161.4us         # assumed equal to the head's time
  ack: 20us               # an estimate
# The mean latency of 220 us is calibrated so that a clean read takes 0.49 ms.
driver_options: {latency: 210us, jitter: 20us, fsync: 0, cooldown: 50ms, check_every: 1000000}
