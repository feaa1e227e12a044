// The JavaScript readers of histories.py. Arguments: CLIENT BROKERS TOPIC...
const [client, list, ...topics] = process.argv.slice(2)
const brokers = list.split(',')
const groupId = `${client}-${topics[0]}`

async function read(consumer, subscription) {
  await consumer.connect()
  await consumer.subscribe(subscription)
  await consumer.run({ eachMessage: async ({ message }) => console.log(`${message.offset} ${message.key}`) })
}

if (client === 'kafkajs') {
  const { Kafka } = require('kafkajs')
  read(new Kafka({ brokers }).consumer({ groupId }), { topics, fromBeginning: true })
} else {
  const { Kafka } = require('@confluentinc/kafka-javascript').KafkaJS
  read(new Kafka({ kafkaJS: { brokers } }).consumer({ kafkaJS: { groupId, fromBeginning: true } }), { topics })
}
