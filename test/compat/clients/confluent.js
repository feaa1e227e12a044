// confluent-kafka-javascript's public features, each once.
const { Kafka, CompressionTypes, PartitionAssignors, logLevel } = require('@confluentinc/kafka-javascript').KafkaJS
const assert = require('node:assert/strict')
const { main, name } = require('./case')

const kafka = new Kafka({ kafkaJS: { brokers: process.env.BROKERS.split(','), logLevel: logLevel.NOTHING } })
const replicationFactor = Number(process.env.REPLICAS || 1)
const admin = kafka.admin()

async function topic(text, numPartitions = 1) {
  const topic = name(text)
  assert.equal(await admin.createTopics({ topics: [{ topic, numPartitions, replicationFactor }] }), true)
  await new Promise((resolve) => setTimeout(resolve, 1000)) // until every broker has heard of it
  return topic
}

async function produce(topic, n, kafkaJS = {}) {
  const p = kafka.producer({ kafkaJS })
  await p.connect()
  await p.send({ topic, messages: Array.from({ length: n }, (_, i) => ({ key: `k${i}`, value: `v${i}`, headers: { h: 'x' } })) })
  await p.disconnect()
}

async function consume(topics, n, groupId, kafkaJS = {}, more = {}) {
  const c = kafka.consumer({ kafkaJS: { groupId, fromBeginning: true, ...kafkaJS }, ...more })
  await c.connect()
  await c.subscribe({ topics })
  const got = []
  let late
  await new Promise((resolve, reject) => {
    late = setTimeout(() => reject(new Error(`${got.length} of ${n} messages within 60 s`)), 60000)
    c.run({ eachMessage: async ({ message }) => { if (got.push(message) === n) resolve() } }).catch(reject)
  }).finally(() => clearTimeout(late))
  await c.disconnect()
  return got
}

async function group(text, kafkaJS, more) {
  const t = await topic(text, 4)
  await produce(t, 100)
  await consume([t], 100, name(text), kafkaJS, more)
  await produce(t, 10)
  assert.equal((await consume([t], 10, name(text), kafkaJS, more)).length, 10)
}

main({
  async codecs() {
    await admin.connect()
    for (const compression of [CompressionTypes.None, CompressionTypes.GZIP, CompressionTypes.SNAPPY, CompressionTypes.LZ4]) {
      const t = await topic(`codec-${compression}`)
      await produce(t, 50, { compression })
      const got = await consume([t], 50, name(`codec-${compression}`))
      assert.equal(got[49].value.toString(), 'v49')
      assert.equal(got[49].headers.h.toString(), 'x')
    }
  },
  async idempotent() {
    const t = await topic('idempotent')
    await produce(t, 300, { idempotent: true })
    assert.equal((await consume([t], 300, name('idempotent')))[299].offset, '299')
  },
  async transaction() {
    const t = await topic('transaction')
    const p = kafka.producer({ kafkaJS: { transactionalId: name('txn') } })
    const c = kafka.consumer({ kafkaJS: { groupId: name('txn-group') } })
    await Promise.all([p.connect(), c.connect()])
    for (const commit of [false, true]) {
      const x = await p.transaction()
      await x.send({ topic: t, messages: [{ value: commit ? 'committed' : 'aborted' }] })
      await x.sendOffsets({ consumer: c, topics: [{ topic: t, partitions: [{ partition: 0, offset: '1' }] }] })
      await (commit ? x.commit() : x.abort())
    }
    await Promise.all([p.disconnect(), c.disconnect()])
    assert.equal((await consume([t], 1, name('txn-reader')))[0].value.toString(), 'committed')
    assert.equal((await admin.fetchOffsets({ groupId: name('txn-group'), topics: [t] }))[0].partitions[0].offset, '1')
  },
  groupClassic: () => group('classic', {}),
  groupCooperative: () => group('cooperative', { partitionAssignors: [PartitionAssignors.cooperativeSticky] }),
  groupConsumerProtocol: () => group('consumer', {}, { 'group.protocol': 'consumer' }),
  async pattern() {
    const t = await topic('pattern')
    await produce(t, 3)
    assert.equal((await consume([new RegExp(`^${t}$`)], 3, name('pattern'))).length, 3)
  },
  async offsets() {
    const t = await topic('offsets')
    await produce(t, 10)
    assert.equal((await admin.fetchTopicOffsets(t))[0].high, '10')
    assert.equal((await admin.fetchTopicOffsetsByTimestamp(t, 1))[0].offset, '0')
    await admin.deleteTopicRecords({ topic: t, partitions: [{ partition: 0, offset: '4' }] })
    assert.equal((await admin.fetchTopicOffsets(t))[0].low, '4')
  },
  async groups() {
    const t = await topic('groups')
    const groupId = name('groups')
    await produce(t, 5)
    await consume([t], 5, groupId)
    assert.ok((await admin.listGroups()).groups.some((g) => g.groupId === groupId))
    assert.equal((await admin.describeGroups([groupId])).groups[0].members.length, 0)
    assert.equal((await admin.fetchOffsets({ groupId }))[0].partitions[0].offset, '5')
    await admin.deleteGroups([groupId])
    assert.ok(!(await admin.listGroups()).groups.some((g) => g.groupId === groupId))
  },
  async topics() {
    const t = await topic('topics', 2)
    assert.equal(await admin.createTopics({ topics: [{ topic: t }] }), false)
    assert.equal((await admin.fetchTopicMetadata({ topics: [t] }))[0].partitions.length, 2)
    assert.ok((await admin.listTopics()).includes(t))
    await admin.deleteTopics({ topics: [t] })
    await assert.rejects(admin.deleteTopics({ topics: [t] }))
  },
}).then(() => admin.disconnect()).then(() => process.exit(0), (e) => { console.log(e); process.exit(1) })
