title: CRAQ passes the standard test
description: >
  Clients use replicated registers, while each role in turn is isolated, paused, slowed down and
  crashed. All nodes then lose power, and every other fault that CRAQ tolerates has an episode.
system: craq
workload: cas-register
nemesis: standard
