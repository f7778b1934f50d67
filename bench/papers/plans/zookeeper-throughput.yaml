title: More servers increase read and reduce write throughput (ZooKeeper, table 1 and figure 5)
description: >
  The clients saturate the servers with a random mix of reads and writes. Throughput follows from
  the protocol and the service times below.
system: {name: zookeeper, timeout: 20s, session_timeout: 60s, election_timeout: 2s, heartbeat: 200ms, snapshot_every: 0}
workload: {name: load, keys: 20, read_ratio: 1.0}
concurrency: 20n
rate: unlimited
time_limit: 220ms
recovery_time: 0s
service_times:
  sessionrequest/getdata: 30us    # fitted to table 1, 100 % reads: within 15 % for all five sizes
  # A write costs the leader 18.9 + 7.8 N us (fitted to table 1, 0 % reads, five points).
  sessionrequest/setdata: 26.7us  # 18.9 + 7.8 at the client's server (an estimate for followers)
  forwardedwrite/setdata: 26.7us  # 18.9 + 7.8 at the leader, for another server's client
  appendentries: 7.8us            # per entry at a follower, assumed equal to the cost of sending it
  send: {appendentries: 7.8us}    # per entry and follower, at the leader
driver_options: {latency: 100us, jitter: 0, fsync: 0, warmup: 6s, cooldown: 50ms, check_every: 1000000}
