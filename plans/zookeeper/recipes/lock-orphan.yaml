title: A create without a response leaves no orphan in the lock queue
description: >
  Links lose messages for a while, so some creates get no response. Sessions are long, so a znode
  from such a create would block the queue until its session expired. The client finds the znode by
  name and deletes it, so the lock is available again as soon as the links recover.
  So much loss at the leader can stop every client, so one of the two faults targets a follower.
system: zookeeper
workload: {name: zookeeper-lock, keys: 5, session: 20s}
nemesis:
  - {fault: packet, targets: {one_of: [follower, leader]}, loss: 0.7, at: 4s, duration: 4s, every: 24s}
time_limit: 40s
concurrency: 10
rate: 45
