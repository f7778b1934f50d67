title: RabbitMQ's mirrored queues lose messages that they had confirmed
description: >
  One of three nodes is cut off, with clients still attached. Soon both sides take the other for dead,
  and confirm messages for the same queue. When the link is mended, `autoheal` restarts the node that
  was cut off, and what it had confirmed is gone. The docs recommend `autoheal` to those who are "more
  concerned with continuity of service than with data consistency":
  https://www.rabbitmq.com/docs/3.13/partitions. RabbitMQ 4.0 has no mirrored queues any more:
  https://www.rabbitmq.com/docs/3.13/ha. About a third of the messages
  is lost (3.10.8).
system: {name: rabbitmq, queue: mirrored, partitions: autoheal}
driver: live
workload: {name: total-queue, keys: 1, put_ratio: 0.8}
nemesis:
  - {fault: partition, targets: [n1], at: 3s, duration: 14s}
time_limit: 19s
concurrency: 6
rate: 100
recovery_time: 20s
expect: {total-queue: invalid}
