title: Raft passes the standard test
description: >
  Clients use replicated registers, while each role in turn is isolated, paused, slowed down and
  crashed. All nodes then lose power, and every other fault that Raft tolerates has an episode.
system: raft
workload: cas-register
nemesis: standard
