// commands.mjs BOOTSTRAP CLIENT_ID TOPIC behaves like clients/java/Commands.java, except that kafkajs cannot describe producers.
import { createInterface } from "node:readline";
import kafkajs from "kafkajs";

/** @import { EachMessageHandler, Producer, Transaction } from "kafkajs" */

const [bootstrap, clientId, topic] = process.argv.slice(2);
const kafka = new kafkajs.Kafka({ brokers: bootstrap.split(","), clientId, logLevel: kafkajs.logLevel.NOTHING });
// Its consumers send no leader epoch, so they move to a new entry only with the next metadata.
const metadataMaxAge = 10_000;
const producing = { idempotent: true, maxInFlightRequests: 1, metadataMaxAge };
const idempotent = kafka.producer(producing);
const transactional = kafka.producer({ ...producing, transactionalId: topic });
const admin = kafka.admin();

/**
 * @param {string} groupId
 * @param {EachMessageHandler} eachMessage
 * @param {string} [offset] Where to begin in partition 0.
 */
async function consume(groupId, eachMessage, offset) {
  const consumer = kafka.consumer({ groupId, metadataMaxAge, maxWaitTimeInMs: 500 });
  consumer.on(consumer.events.CRASH, ({ payload }) => console.error(payload.error));
  await consumer.subscribe({ topic, fromBeginning: true });
  const running = consumer.run({ eachMessage });
  if (offset) consumer.seek({ topic, partition: 0, offset });
  await running;
  return consumer;
}

/**
 * One partition per send, as in copy.mjs.
 * @param {Producer | Transaction} producer
 * @param {string} first
 */
async function write(producer, first) {
  for (const partition of [0, 1, 2]) {
    const messages = Array.from({ length: 20 }, (_, index) => ({ partition, value: String(Number(first) + index).padEnd(1000) }));
    await producer.send({ topic, messages });
  }
}

/**
 * @param {string} command
 * @param {string} number
 */
async function run(command, number) {
  if (command === "write") {
    await write(idempotent, number);
  } else if (command === "commit" || command === "abort") {
    const transaction = await transactional.transaction();
    await write(transaction, number);
    await transaction[command]();
  } else if (command === "seek") {
    const { promise, resolve } = Promise.withResolvers();
    const consumer = await consume(`seek-${number}`, async ({ partition, message }) => void (partition === 0 && resolve(message.offset)), number);
    return promise.finally(() => consumer.disconnect());
  } else if (command === "offsets") {
    const first = (await admin.fetchTopicOffsets(topic)).find(({ partition }) => partition === 0);
    return `${first?.low} ${first?.high}`;
  } else if (command === "delete") {
    await admin.deleteTopicRecords({ topic, partitions: [{ partition: 0, offset: number }] });
  } else {
    throw new Error(`unknown command ${command}`);
  }
  return "";
}

await Promise.all([idempotent, transactional, admin].map((client) => client.connect()));
await consume(topic, async ({ partition, message }) => console.log(`record ${partition} ${message.offset} ${Number(message.value)}`));
for await (const line of createInterface({ input: process.stdin })) {
  const [command, number] = line.split(" ");
  console.log(`done ${await run(command, number)}`);
}
process.exit();
