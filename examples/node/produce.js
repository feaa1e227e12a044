import { Kafka } from "kafkajs";

const kafka = new Kafka({ brokers: (process.env.BROKERS ?? "127.0.0.1:9092").split(",") });
const producer = kafka.producer();
await producer.connect();
const [ack] = await producer.send({
  topic: "orders",
  messages: [{ key: "ada", value: JSON.stringify({ id: 1, amount: 45.5 }) }],
});
console.log("produced at offset", ack.baseOffset);
await producer.disconnect();
