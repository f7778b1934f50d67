system: toy
workload: {name: register, keys: 1, round_robin_reads: true}
nemesis: [{fault: partition, targets: [n1], at: 300ms, duration: 1s}]
nodes: 2
concurrency: 2
rate: 20
time_limit: 2s
