title: RabbitMQ's quorum queues lose no confirmed messages
description: >
  The clients and the partition are those of rabbitmq-autoheal. A quorum queue confirms a message
  once a majority of its replicas have it, and with `pause_minority` the isolated node serves no
  clients until it reconnects. No messages were lost with 3.10.8 or 4.0.5. See
  https://www.rabbitmq.com/docs/quorum-queues
system: {name: rabbitmq, queue: quorum, partitions: pause_minority}
driver: live
workload: {name: total-queue, keys: 1, put_ratio: 0.8}
nemesis:
  - {fault: partition, targets: n1, at: 3s, duration: 14s}
time_limit: 19s
concurrency: 6
rate: 100
recovery_time: 20s
