title: rq completes every job with retries and dead worker detection
description: >
  Like rq-killed, but with the options that recover such jobs. A job is retried after a minute at
  the earliest, so `within` is long.
system:
  services:
    queue: {valkey: {settings: {appendonly: yes}}}
    worker:
      command: [rq, worker, --worker-ttl, "20", --maintenance-interval, "5",
        --job-monitoring-interval, "1"]
      environment: {RQ_REDIS_URL: "{queue}"}
      files:
        tasks.py: |
          import time, rq
          def note(id):
              time.sleep(2)
              rq.get_current_job().connection.zincrby("done", 1, id)
      replicas: 3
      restart: always
workload:
  operations:
    job: {run: [rq, enqueue, --quiet, --retry-max, "9", tasks.note, "{unique}"], service: worker}
properties:
  - name: each job that was accepted is done
    eventually:
      {redis: [ZRANGE, done, 0, -1], expect: {contains_each: "{job.unique}"},
       occurs: at_least_once, within: 120s}
nemesis: {fault: kill, targets: worker.one, interval: 2s}
driver: live
rate: 2
concurrency: 3
