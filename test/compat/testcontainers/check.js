// A broker by Testcontainers' module.
const assert = require('node:assert/strict')
const { KafkaContainer } = require('@testcontainers/kafka')
const { Kafka, logLevel } = require('kafkajs')

async function main() {
  const container = await new KafkaContainer(process.env.IMAGE).start()
  const kafka = new Kafka({ brokers: [`${container.getHost()}:${container.getMappedPort(9093)}`], logLevel: logLevel.NOTHING })
  const p = kafka.producer()
  await p.connect()
  await p.send({ topic: 'greetings', messages: [{ value: 'hello' }] })
  await p.disconnect()
  const c = kafka.consumer({ groupId: 'readers' })
  await c.connect()
  await c.subscribe({ topic: 'greetings', fromBeginning: true })
  const got = await new Promise((resolve) => c.run({ eachMessage: async ({ message }) => resolve(message.value.toString()) }))
  assert.equal(got, 'hello')
  await c.disconnect()
  await container.stop()
  console.log('node: KafkaContainer')
}
main().catch((e) => { console.log(e); process.exit(1) })
