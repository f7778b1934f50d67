title: With more servers there are more reads and fewer writes (ZooKeeper, table 1 and figure 5)
description: >
  As many clients as saturate the servers, each drawing a read or a write by the share of reads. The
  servers' costs are stated below; how many operations a second come out is the protocol's doing.
system: {name: zookeeper, timeout: 20s, session_timeout: 60s, election_timeout: 2s, heartbeat: 200ms, snapshot_every: 0}
workload: {name: load, keys: 20, read_ratio: 1.0}
concurrency: 20n
time_limit: 220ms
recovery_time: 0s
service_times:
  sessionrequest/getdata: 30us    # fitted to table 1, 100 % reads: servers / 30 us is within 15 % of all five
  # A write costs the leader 18.9 + 7.8 N us (fitted to table 1, 0 % reads, five points), as
  sessionrequest/setdata: 26.7us  # 18.9 + 7.8, at the server that its client asked (a guess, but for the leader), and
  forwardedwrite/setdata: 26.7us  # 18.9 + 7.8 at the leader, for another server's client
  appendentries: 7.8us            # an entry, at a follower: taken to be what it costs to send
  send: {appendentries: 7.8us}    # an entry, at the leader, for each follower
driver_options: {latency: 100us, jitter: 0, fsync: 0, warmup: 6s, cooldown: 50ms, check_every: 1000000}
