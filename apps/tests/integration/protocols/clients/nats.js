// Usage: node nats.js PORT. Performs the same operations as `use_nats_py` in test_nats.py.
const { connect } = require("nats");

async function main() {
  const connection = await connect({ port: Number(process.argv[2]) });
  connection.subscribe("prices", { callback: (_, message) => message.respond("5") });
  const price = await connection.request("prices", "", { timeout: 30000 });
  const manager = await connection.jetstreamManager();
  await manager.streams.add({ name: "ORDERS", subjects: ["orders.*"] });
  await manager.consumers.add("ORDERS", { durable_name: "billing", ack_policy: "explicit" });
  const jetstream = connection.jetstream();
  await jetstream.publish("orders.17", "book", { msgID: "17" });
  const consumer = await jetstream.consumers.get("ORDERS", "billing");
  (await consumer.next()).nak();
  const order = await consumer.next();
  await order.ackAck();
  await consumer.next({ expires: 1000 });
  await connection.close();
  console.log(JSON.stringify([price.string(), order.string()]));
}

main();
