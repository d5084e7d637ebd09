// copy.mjs BOOTSTRAP idempotent|transactional: copies the topic `input`. The mode is also the name of the group and of the copy.
import { Kafka } from "kafkajs";

/** @import { Batch, Producer } from "kafkajs" */

const STARTS_MAX = 10;
const [bootstrap, mode] = process.argv.slice(2);
const isTransactional = mode === "transactional";
const kafka = new Kafka({ brokers: bootstrap.split(",") });
/** @type {number[]} */
const copiedOffsets = [];

/**
 * One partition per send: a retry skips the brokers that have answered, and so drops the records of partitions that moved to them.
 * @param {Pick<Batch, "partition" | "messages">} batch
 */
function copies({ partition, messages }) {
  return { topic: mode, messages: messages.map(({ key, value }) => ({ key, value, partition })) };
}

/**
 * Skips what the group delivers again, so that any duplicate is the producer's.
 * @param {Producer} producer
 * @param {Batch} batch
 */
async function send(producer, { partition, messages }) {
  const fresh = messages.filter(({ offset }) => Number(offset) > (copiedOffsets[partition] ?? -1));
  if (fresh.length === 0) return;
  await producer.send(copies({ partition, messages: fresh }));
  copiedOffsets[partition] = Number(fresh[fresh.length - 1].offset);
}

/**
 * @param {Producer} producer
 * @param {Batch} batch
 */
async function transact(producer, batch) {
  const partitions = [{ partition: batch.partition, offset: String(Number(batch.lastOffset()) + 1) }];
  const transaction = await producer.transaction();
  await transaction.send(copies(batch));
  await transaction.sendOffsets({ consumerGroupId: mode, topics: [{ topic: batch.topic, partitions }] });
  await transaction.commit();
}

// kafkajs does not repeat a transaction's requests to a lost coordinator. A new producer ends that transaction, and the group's offsets
// then tell where to go on.
for (let start = 0; start < STARTS_MAX; start++) {
  const producer = kafka.producer({ idempotent: true, maxInFlightRequests: 1, transactionalId: isTransactional ? mode : undefined });
  const consumer = kafka.consumer({ groupId: mode, retry: { restartOnFailure: async () => false } });
  const crash = new Promise((resolve) => consumer.on(consumer.events.CRASH, resolve));
  await producer.connect();
  // Only the first transaction fences the previous producer.
  if (isTransactional) await (await producer.transaction()).abort();
  await consumer.connect();
  await consumer.subscribe({ topic: "input", fromBeginning: true });
  await consumer.run({ autoCommit: !isTransactional, eachBatch: ({ batch }) => (isTransactional ? transact : send)(producer, batch) });
  await crash;
  await producer.disconnect();
}
throw new Error(`the consumer has crashed ${STARTS_MAX} times`);
