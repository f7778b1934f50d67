title: The counter's herd; thirty clients that increment at once are refused again and again
description: >
  Thirty clients read the counter at once, and then write. One is lucky, all others are refused
  and begin anew: n^2 + n requests where all keep step, as here they do, since each thinks between
  its read and its write. How many are refused is a matter of who is faster; 2 n to n^2 + n are
  possible.
system: zookeeper
workload: {name: counter-herd}
time_limit: 60s
concurrency: 30
