title: Each release of a simple lock wakes the whole herd
description: >
  All clients request a lock at once, and each acquires it once. With the simple lock, every waiting
  client tries again after each release, so the messages per operation grow with the number of
  clients. The scalable lock wakes only the next client in its queue.
system: {name: zookeeper, timeout: 60s, session_timeout: 600s}   # waiting clients send few pings
workload: {name: zookeeper-herd, hold_time: 300ms, retry_timeout: 1h, session: 600s}
time_limit: 2h                # the run ends when every client has had the lock
rate: unlimited
matrix:
  workload.kind: [simple, scalable]
  concurrency: [10, 20, 40]
  show: {figures: messages}
