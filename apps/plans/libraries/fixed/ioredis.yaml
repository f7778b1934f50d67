title: A blocking read of ioredis returns after its timeout
description: >
  For ioredis 5 (apps/bench/findings/fixed_upstream.yaml). It uses the pattern "Event notification" from
  the documentation of BLPOP: the worker empties a set, and then waits for a notification on a
  dedicated connection, for at most two seconds.
system:
  services:
    redis: {redis: {settings: {appendonly: yes, appendfsync: always}}}
    worker:
      command: [node, worker.js]
      environment: {NODE_PATH: "${NODE_PATH:-}", REDIS_URL: "{redis}"}
      files:
        worker.js: |
          const Redis = require("ioredis");
          const redis = new Redis(process.env.REDIS_URL, { socketTimeout: 5000 });
          const blocking = new Redis(process.env.REDIS_URL);
          (async () => {
            for (;;) {
              for (const id of await redis.smembers("jobs")) await redis.smove("jobs", "done", id);
              await blocking.blpop("notifications", 2);
            }
          })();
      restart: always
workload:
  operations:
    job:
      - {redis: [SADD, jobs, "{unique}"]}
      - {redis: [LPUSH, notifications, new]}
properties:
  - name: every accepted job is done
    eventually: {redis: [SMEMBERS, done], expect: {contains_each: "{job.unique}"}, within: 30s}
driver: live
time_limit: 15s
rate: 2
concurrency: 2
