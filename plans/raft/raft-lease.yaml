title: A Raft leader's lease answers reads at once, and never too long
description: >
  Reads are answered without a round of messages while the leader's lease runs. Leaders are paused
  and cut off, some nodes cannot hear the others or are not heard, nodes are killed and start again
  at once, all over slow links: nobody is elected while another's lease may run, so reads stay linearizable.
system: {name: raft, read_mode: lease, timeout: 2s}
nodes: 5
workload: {name: kv, keys: 3, kinds: [register], round_robin_reads: true}
nemesis:
  - {fault: partition, targets: [one-way, leader, one], interval: 1500ms}
  - {fault: kill, targets: [one, minority], at: 500ms, duration: 5ms, every: 500ms}
  - {fault: pause, targets: leader, interval: 2s}
  - {fault: packet, targets: all, delay: 20ms, jitter: 20ms, interval: 3s}
time_limit: 24s
concurrency: 12
rate: 150
thresholds: {min_ok_ops_during_faults: 0}    # with one fault over another there is no majority at times
driver_options: {clock_drift: 0.04}    # of two clocks up to 0.083 apart; the store's `drift` is 0.1
