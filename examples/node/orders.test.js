import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { createInterface } from "node:readline";
import { test } from "node:test";
import { Kafka } from "kafkajs";

async function startTidewater(t) {
  const child = spawn("tidewater", ["dev", "--temporary", "--format", "json"], { stdio: ["ignore", "pipe", "inherit"] });
  t.after(() => child.kill());
  for await (const line of createInterface(child.stdout)) return JSON.parse(line); // it comes when all is ready
  throw new Error("tidewater did not start");
}

test("an order arrives", { timeout: 60_000 }, async (t) => {
  const kafka = new Kafka({ brokers: (await startTidewater(t)).brokers.split(",") });
  const producer = kafka.producer();
  await producer.connect();
  await producer.send({ topic: "orders", messages: [{ value: "hello" }] });
  await producer.disconnect();

  const consumer = kafka.consumer({ groupId: "test", maxWaitTimeInMs: 500 });
  await consumer.connect();
  await consumer.subscribe({ topic: "orders", fromBeginning: true });
  const { message } = await new Promise((resolve) => consumer.run({ eachMessage: resolve }));
  await consumer.disconnect();
  assert.equal(String(message.value), "hello");
});
