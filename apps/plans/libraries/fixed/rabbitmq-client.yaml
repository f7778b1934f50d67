title: rabbitmq-client publishes and consumes again after a fault
description: >
  For rabbitmq-client 5 (apps/bench/findings/fixed_upstream.yaml). It follows the library's quick start.
  The API also declares the queue before it publishes, as RabbitMQ's tutorials do.
system:
  services:
    broker: rabbitmq
    carrier: {stub: {POST /ship: {}}}
    app:
      command: [node, app.js, "{client}"]
      environment: {NODE_PATH: "${NODE_PATH:-}", AMQP_URL: "{broker}", CARRIER_URL: "{carrier}"}
      files:
        app.js: |
          const { Connection } = require("rabbitmq-client");
          const log = (error) => console.log(error.message);
          const rabbit = new Connection(process.env.AMQP_URL).on("error", log);
          rabbit.on("connection", () => console.log("connected"));

          const options = { queue: "parcels", queueOptions: { durable: true }, qos: { prefetchCount: 2 } };
          rabbit.createConsumer(options, async (message) => {
            const reply = await fetch(process.env.CARRIER_URL + "/ship", {
              method: "POST", body: message.body, signal: AbortSignal.timeout(5000) });
            if (!reply.ok) throw new Error("status " + reply.status);
          }).on("error", log);

          const publisher = rabbit.createPublisher({ confirm: true, maxAttempts: 2 });
          // Send one at a time, to avoid another bug (apps/docs/findings/fixed-upstream.md).
          let previous = Promise.resolve();
          const send = (body) => previous = previous.catch(() => {}).then(
            () => publisher.send({ routingKey: "parcels", durable: true }, body));

          require("http").createServer(async (request, response) => {
            try {
              await rabbit.queueDeclare({ queue: "parcels", durable: true });
              await send(request.url.slice(1));
            } catch (error) {
              log(error);
              response.statusCode = 500;
            }
            response.end();
          }).listen(process.argv[2]);
workload:
  operations:
    order: {post: "/{unique}", service: app}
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
recovery_time: 60s  # Twice the library's longest delay between attempts to connect.
