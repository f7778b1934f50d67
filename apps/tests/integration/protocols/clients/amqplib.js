// Usage: node amqplib.js URL SCENARIO QUEUE. The scenarios are those of test_amqp.py.
const { once } = require("events");
const amqp = require("amqplib");

const [url, scenario, queue] = process.argv.slice(2);
const publish = (channel, key, body) =>
  new Promise((resolve) =>
    channel.sendToQueue(key, Buffer.from(body), {}, (error) => resolve(error?.message ?? "ok")),
  );

async function holdDeliveries(channel, mustAck) {
  const closed = once(channel, "error");
  for (const body of "ab") await publish(channel, queue, body);
  const first = await channel.get(queue);
  await channel.get(queue);
  if (mustAck) channel.ack(first);
  const [error] = await closed;
  return [error.message, error.code, error.classId, error.methodId].join();
}

const scenarios = {
  async work(channel) {
    const own = (await channel.assertQueue("", { exclusive: true })).queue;
    await channel.get(own);
    await publish(channel, own, "a");
    channel.reject(await channel.get(own), false);
    await publish(channel, queue, "b");
    channel.ack(await new Promise((resolve) => channel.consume(queue, resolve)));
    await channel.close();
    return null;
  },
  overflow: (channel) =>
    Promise.all(
      [..."abcdef"].map((it) =>
        "bd".includes(it) ? publish(channel, `${queue}.full`, it.repeat(300000)) : publish(channel, queue, it),
      ),
    ),
  ack: (channel) => holdDeliveries(channel, true),
  stall: (channel) => holdDeliveries(channel, false),
};

async function main() {
  const connection = await amqp.connect(url);
  const result = await scenarios[scenario](await connection.createConfirmChannel());
  const other = await connection.createChannel();
  while (["ack", "stall"].includes(scenario) && (await other.checkQueue(queue)).messageCount < 2);
  await connection.close();
  console.log(JSON.stringify(result));
}

main();
