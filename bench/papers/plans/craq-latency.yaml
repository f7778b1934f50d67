title: A clean read is faster than a dirty one, and that than a write, which waits for the whole chain (CRAQ, figure 9)
description: >
  Few clients, so that hardly anything waits: some read one object, and one writes it again and again.
system: {name: craq, managers: 1, ensemble: 0, timeout: 10s, heartbeat: 300ms, failure_timeout: 5s, lease: 6s}
workload: {name: load, keys: 1, writers: 2, write_rate: 60}
concurrency: 8
time_limit: 1s
recovery_time: 0s
service_times:                    # those of craq-mixed.yaml
  request/read: 48.7us    # given (figure 5)
  versionquery: 9.25us           # calibrated (figure 8)
  versionreply: 26us           # calibrated (figure 8)
  request/write: 161.4us  # calibrated (figure 5)
  update: 161.4us         # taken to be that of the head
  ack: 20us               # a guess
# The latency, 220 us in the mean, is calibrated: with it a clean read takes 0.49 ms.
driver_options: {latency: 210us, jitter: 20us, fsync: 0, cooldown: 50ms, check_every: 1000000}
