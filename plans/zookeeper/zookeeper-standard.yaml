title: ZooKeeper passes the standard test
description: >
  Clients use replicated registers, while each role in turn is isolated, paused, slowed down and
  crashed. All nodes then lose power, and every other fault that ZooKeeper tolerates has an episode.
system: {name: zookeeper, read_mode: sync}
workload: cas-register
nemesis: standard
