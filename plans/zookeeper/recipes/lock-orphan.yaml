title: A create that nobody answered leaves no orphan in the queue
description: >
  Links lose messages for a while, so that creates go unanswered. Their sessions are long: a znode
  that was made all the same would hold up the whole queue until its session ran out. The client
  finds it by its name and removes it, so the lock goes on as soon as the links are well again.
system: zookeeper
workload: {name: lock, keys: 5, session: 20s}
nemesis:
  - {fault: packet, loss: 0.7, at: 4s, duration: 4s, every: 24s}
time_limit: 40s
concurrency: 10
rate: 45
