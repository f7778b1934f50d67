title: Throughput recovers after a follower and the leader fail (ZooKeeper, figure 8)
description: >
  Five servers are saturated. A follower and then the leader are killed and restarted. The paper
  uses 30 % writes. That would make our leader the bottleneck instead of the reads, so this plan
  uses 10 %.
system: {name: zookeeper, timeout: 4s, session_timeout: 3s, election_timeout: 80ms, heartbeat: 15ms, snapshot_every: 0}
workload: {name: load, keys: 20, read_ratio: 0.9}
nemesis:
  - {fault: kill, targets: {one_of: [follower, leader]}, at: 1s, duration: 1s, every: 2s}
nodes: 5
concurrency: 20n
rate: unlimited
time_limit: 5s
recovery_time: 0s
service_times:                      # four times those of zookeeper-throughput.yaml, to shorten the simulation
  sessionrequest/getdata: 120us
  sessionrequest/setdata: 106.8us
  forwardedwrite/setdata: 106.8us
  appendentries: 31.2us
  send: {appendentries: 31.2us}
driver_options: {latency: 100us, jitter: 20us, fsync: 0, warmup: 2s, cooldown: 50ms, check_every: 100000}
