title: BullMQ runs every job that was added
description: >
  For BullMQ 5 and 6 (apps/bench/findings/fixed_upstream.yaml). It follows the guides "Going to production"
  and "Sandboxed processors". Short locks let a worker take over a stalled job within seconds.
system:
  services:
    redis: {redis: {settings: {appendonly: yes, appendfsync: always}}}
    carrier: {stub: {POST /ship: {}}}
    api:
      command: [node, api.js, "{client}"]
      environment: {NODE_PATH: "${NODE_PATH:-}", REDIS_URL: "{redis}"}
      files:
        api.js: |
          const { Queue } = require("bullmq");
          const queue = new Queue("parcels", { connection: { url: process.env.REDIS_URL } });
          queue.on("error", (error) => console.log(error.message));
          const retries = { attempts: 8, backoff: { type: "exponential", delay: 1000 } };
          require("http").createServer((request, response) => {
            queue.add("ship", { id: request.url.slice(1) }, retries).then(
              () => response.end(),
              () => response.writeHead(500).end());
          }).listen(process.argv[2]);
    worker:
      command: [node, worker.js]
      environment: {NODE_PATH: "${NODE_PATH:-}", REDIS_URL: "{redis}", CARRIER_URL: "{carrier}"}
      files:
        worker.js: |
          const { Worker } = require("bullmq");
          const worker = new Worker("parcels", require.resolve("./ship.js"), {
            connection: { url: process.env.REDIS_URL }, lockDuration: 5000, stalledInterval: 5000 });
          worker.on("error", (error) => console.log(error.message));
          worker.on("failed", (job, error) => console.log("job failed:", error.message));
          process.on("SIGTERM", () => worker.close().then(() => process.exit(0)));
        ship.js: |
          module.exports = async (job) => {
            const reply = await fetch(process.env.CARRIER_URL + "/ship", {
              method: "POST", body: job.data.id, signal: AbortSignal.timeout(5000) });
            if (!reply.ok) throw new Error("status " + reply.status);
          };
workload:
  operations:
    order: {post: "/{unique}", service: api}
properties:
  - name: every accepted order is shipped
    eventually:
      applied: POST /ship
      value_path: "[*].text"
      expect: {contains_each: "{order.unique}"}
      occurs: at_least_once
      within: 60s
driver: live
time_limit: 15s
rate: 2
concurrency: 2
