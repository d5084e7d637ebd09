import assert from "node:assert/strict";
import { test } from "node:test";
import { KafkaContainer } from "@testcontainers/kafka";
import { Kafka, Partitioners, logLevel } from "kafkajs";

test("an order arrives", { timeout: 120_000 }, async (t) => {
  const container = await new KafkaContainer("ottla-kafka:8.4.0").start();
  const kafka = new Kafka({ brokers: [`${container.getHost()}:${container.getMappedPort(9093)}`], logLevel: logLevel.NOTHING });
  const admin = kafka.admin();
  const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner });
  const consumer = kafka.consumer({ groupId: "kitchen", maxWaitTimeInMs: 100 });
  const clients = [admin, producer, consumer];
  t.after(() => Promise.all(clients.map((client) => client.disconnect())).finally(() => container.stop()));
  // This version of the module returns before the broker serves, whatever its wait strategy is.
  await container.exec(["sh", "-c", "until /ottla-broker health; do sleep 0.1; done"]);
  await Promise.all(clients.map((client) => client.connect()));

  await admin.createTopics({ topics: [{ topic: "orders" }] });
  await producer.send({ topic: "orders", messages: [{ value: "one coffee" }] });
  await consumer.subscribe({ topic: "orders", fromBeginning: true });
  /** @type {Promise<string | undefined>} */
  const order = new Promise((resolve, reject) => {
    consumer.run({ eachMessage: async ({ message }) => resolve(message.value?.toString()) }).catch(reject);
  });
  assert.equal(await order, "one coffee");
});
