title: RabbitMQ's quorum queues keep every message that they confirmed
description: >
  The same clients and the same partition as in rabbitmq-autoheal. A quorum queue confirms a message
  once a majority of its replicas has it, and with `pause_minority` the node that is cut off serves
  nobody until it is back: https://www.rabbitmq.com/docs/quorum-queues. None was lost
  with 3.10.8, nor with 4.0.5.
system: {name: rabbitmq, queue: quorum, partitions: pause_minority}
driver: live
workload: {name: total-queue, keys: 1, put_ratio: 0.8}
nemesis:
  - {fault: partition, targets: [n1], at: 3s, duration: 14s}
time_limit: 19s
concurrency: 6
rate: 100
recovery_time: 20s
