title: Thirty concurrent increments of a counter cause a herd of retries
description: >
  Thirty clients read the counter at once, and then write. One succeeds, and all others retry. This
  takes n^2 + n requests if the clients stay in lockstep, which the think time between read and
  write ensures here. In general the count depends on timing, and lies between 2n and n^2 + n.
system: zookeeper
workload: {name: zookeeper-counter-herd}
time_limit: 60s
concurrency: 30
rate: unlimited
