title: One slow replica stalls every write of a chain, and only its own reads
description: >
  Every message to and from the middle of the chain takes 50 ms longer for a while. All writes wait
  for it; reads at the other replicas do not. See the latency picture.
system: craq
workload: {name: register, keys: 20}
nemesis:
  - {fault: packet, targets: middle, delay: 50ms, jitter: 10ms, at: 5s, duration: 10s}
time_limit: 20s
concurrency: 9
rate: 100
