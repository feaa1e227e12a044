import { readFileSync } from "node:fs";
import { Kafka } from "kafkajs";

const kafka = new Kafka({
  brokers: (process.env.BROKERS ?? "127.0.0.1:9092").split(","),
  ssl: { ca: readFileSync(process.env.KAFKA_CA) },
  sasl: { mechanism: "scram-sha-512", username: process.env.KAFKA_USER, password: process.env.KAFKA_PASSWORD },
});
const producer = kafka.producer();
await producer.connect();
const [ack] = await producer.send({ topic: "orders", messages: [{ value: '{"id": 2}' }] });
console.log("produced at offset", ack.baseOffset);
await producer.disconnect();
