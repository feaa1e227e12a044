import { Kafka } from "kafkajs";

const kafka = new Kafka({ brokers: (process.env.BROKERS ?? "127.0.0.1:9092").split(",") });
const consumer = kafka.consumer({ groupId: "billing" });
await consumer.connect();
process.once("SIGINT", () => consumer.disconnect()); // leaves the group
await consumer.subscribe({ topic: "orders", fromBeginning: true });
await consumer.run({ eachMessage: async ({ message }) => console.log("consumed", String(message.value)) });
