// Usage: node mongodb_client.js URL [ADMIN_URL]. The same as `use_pymongo` in test_mongodb.py.
const { MongoClient } = require("mongodb");

async function main(url, adminUrl) {
  const client = new MongoClient(url);
  const db = client.db();
  const sessions = [client.startSession(), client.startSession()];
  for (const session of sessions) {
    session.startTransaction();
    await db.collection("drafts").insertOne({}, { session });
  }
  if (adminUrl) {
    const admin = new MongoClient(adminUrl);
    await admin.db("admin").command({ replSetStepDown: 600, force: true, secondaryCatchUpPeriodSecs: 0 });
    await admin.close();
  }
  const orders = db.collection("orders");
  const results = [];
  for (const action of [
    () => orders.insertOne({}, { session: sessions[0] }),
    () => sessions[1].commitTransaction(),
    () => orders.insertMany([{}, {}]),
    () => orders.updateMany({}, { $set: { paid: true } }),
    () => orders.find().batchSize(1).toArray(),
    () => orders.findOneAndDelete({}),
  ]) {
    results.push(await action().then(() => null, (it) => [it.name, it.code, it.errorLabels.sort()]));
  }
  await client.close();
  console.log(JSON.stringify(results));
  process.exit(); // The driver leaves a timer of 30 s behind.
}

main(...process.argv.slice(2));
