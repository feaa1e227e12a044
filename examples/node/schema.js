import { SchemaRegistry } from "@kafkajs/confluent-schema-registry";
import { Kafka } from "kafkajs";

const schema = '{"type": "record", "name": "Payment", "fields": [{"name": "amount", "type": "double"}]}';
const kafka = new Kafka({ brokers: (process.env.BROKERS ?? "127.0.0.1:9092").split(",") });
const registry = new SchemaRegistry({ host: process.env.REGISTRY ?? "http://127.0.0.1:8081" });
const { id } = await registry.register({ type: "AVRO", schema }, { subject: "payments-value" });

const producer = kafka.producer();
await producer.connect();
await producer.send({ topic: "payments", messages: [{ value: await registry.encode(id, { amount: 45.5 }) }] });
await producer.disconnect();

const consumer = kafka.consumer({ groupId: "payments", maxWaitTimeInMs: 500 });
await consumer.connect();
await consumer.subscribe({ topic: "payments", fromBeginning: true });
const { message } = await new Promise((resolve) => consumer.run({ eachMessage: resolve }));
console.log("decoded amount", (await registry.decode(message.value)).amount);
await consumer.disconnect();
