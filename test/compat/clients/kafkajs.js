// kafkajs's public features, each once; says of each what go test would say.
const { Kafka, CompressionTypes, ConfigResourceTypes, logLevel } = require('kafkajs')
const assert = require('node:assert/strict')
const { main, name, until } = require('./case')

const kafka = new Kafka({ brokers: process.env.BROKERS.split(','), logLevel: logLevel.NOTHING })
const replicationFactor = Number(process.env.REPLICAS || 1)
const admin = kafka.admin()

async function topic(text, numPartitions = 1) {
  const topic = name(text)
  await admin.createTopics({ topics: [{ topic, numPartitions, replicationFactor }], waitForLeaders: true })
  return topic
}

async function produce(topic, n, options = {}, send = {}) {
  const p = kafka.producer(options)
  await p.connect()
  const messages = Array.from({ length: n }, (_, i) => ({ key: `k${i}`, value: `v${i}`, headers: { h: 'x' } }))
  await p.send({ topic, messages, ...send })
  await p.disconnect()
}

async function consume(topic, n, groupId, options = {}) {
  const c = kafka.consumer({ groupId, ...options })
  await c.connect()
  await c.subscribe({ topics: [topic], fromBeginning: true })
  const got = []
  let late
  await new Promise((resolve, reject) => {
    late = setTimeout(() => reject(new Error(`${got.length} of ${n} messages within 60 s`)), 60000)
    const eachMessage = async ({ message }) => { if (got.push(message) === n) resolve() }
    c.run({ eachMessage }).catch(reject)
  }).finally(() => clearTimeout(late))
  await c.disconnect()
  return got
}

const cases = {
  async codecs() {
    for (const compression of [CompressionTypes.None, CompressionTypes.GZIP]) {
      const t = await topic(`codec-${compression}`)
      await produce(t, 50, {}, { compression })
      const got = await consume(t, 50, name(`codec-${compression}`))
      assert.equal(got[49].value.toString(), 'v49')
      assert.equal(got[49].headers.h.toString(), 'x')
    }
  },
  async idempotent() {
    const t = await topic('idempotent')
    await produce(t, 300, { idempotent: true })
    assert.equal((await consume(t, 300, name('idempotent')))[299].offset, '299')
  },
  async transaction() {
    const t = await topic('transaction')
    const p = kafka.producer({ transactionalId: name('txn'), maxInFlightRequests: 1, idempotent: true, retry: { retries: 5 } })
    await p.connect()
    try {
      for (const commit of [false, true]) {
        const x = await p.transaction()
        await x.send({ topic: t, messages: [{ value: commit ? 'committed' : 'aborted' }] })
        await x.sendOffsets({ consumerGroupId: name('txn-group'), topics: [{ topic: t, partitions: [{ partition: 0, offset: '1' }] }] })
        await (commit ? x.commit() : x.abort())
      }
    } finally {
      await p.disconnect()
    }
    assert.equal((await consume(t, 1, name('txn-reader')))[0].value.toString(), 'committed')
  },
  async groupGoesOn() {
    const t = await topic('group', 4)
    await produce(t, 100)
    await consume(t, 100, name('group'))
    await produce(t, 10)
    assert.equal((await consume(t, 10, name('group'))).length, 10)
  },
  async topics() {
    const t = await topic('topics', 2)
    assert.equal(await admin.createTopics({ topics: [{ topic: t }] }), false)
    await admin.createPartitions({ topicPartitions: [{ topic: t, count: 5 }] })
    // Brokers hear of it one by one.
    await until(10, async () => (await admin.fetchTopicMetadata({ topics: [t] })).topics[0].partitions.length === 5)
    assert.ok((await admin.listTopics()).includes(t))
    await admin.deleteTopics({ topics: [t] })
  },
  async offsets() {
    const t = await topic('offsets')
    await produce(t, 10)
    assert.equal((await admin.fetchTopicOffsets(t))[0].high, '10')
    assert.equal((await admin.fetchTopicOffsetsByTimestamp(t, 1))[0].offset, '0')
    const groupId = name('offsets')
    await admin.setOffsets({ groupId, topic: t, partitions: [{ partition: 0, offset: '7' }] })
    assert.equal((await admin.fetchOffsets({ groupId, topics: [t] }))[0].partitions[0].offset, '7')
    await admin.deleteTopicRecords({ topic: t, partitions: [{ partition: 0, offset: '4' }] })
    assert.equal((await admin.fetchTopicOffsets(t))[0].low, '4')
  },
  async groups() {
    const t = await topic('groups')
    await produce(t, 5)
    await consume(t, 5, name('groups'))
    assert.ok((await admin.listGroups()).groups.some((g) => g.groupId === name('groups')))
    assert.equal((await admin.describeGroups([name('groups')])).groups[0].state, 'Empty')
    await admin.deleteGroups([name('groups')])
  },
  async configs() {
    const t = await topic('configs')
    const configEntries = [{ name: 'retention.ms', value: '7200000' }]
    await admin.alterConfigs({ resources: [{ type: ConfigResourceTypes.TOPIC, name: t, configEntries }] })
    const got = await admin.describeConfigs({ includeSynonyms: true, resources: [{ type: ConfigResourceTypes.TOPIC, name: t, configNames: ['retention.ms'] }] })
    assert.equal(got.resources[0].configEntries[0].configValue, '7200000')
  },
  async cluster() {
    assert.ok((await admin.describeCluster()).brokers.length >= replicationFactor)
  },
  async reassignments() {
    await topic('moves')
    await admin.listPartitionReassignments({})
  },
}

admin.connect().then(() => main(cases)).then(() => admin.disconnect()).then(() => process.exit(0), (e) => { console.log(e); process.exit(1) })
