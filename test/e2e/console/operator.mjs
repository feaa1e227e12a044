// An operator finds the slow partition, the lagging group and the reason within three clicks from the overview.
// The faults are real: KafkaJS consumers that misbehave, a slow network to one of three brokers, and then its loss.
import { randomBytes } from "node:crypto";
import fs from "node:fs";
import { createRequire } from "node:module";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { Cluster } from "./cluster.mjs";

const { Kafka, Partitioners, logLevel } = createRequire(path.resolve(".console-test/package.json"))("kafkajs");
const patience = 240_000;

// Applications runs producers and consumers until stop.
class Applications {
  running = true;
  clients = [];

  constructor(cluster) {
    this.cluster = cluster;
  }

  async connect(clientId, kind, options) {
    const kafka = new Kafka({ clientId, brokers: [this.cluster.brokers[1].kafka], logLevel: logLevel.NOTHING, retry: { retries: 10, restartOnFailure: async () => this.running } });
    const client = kafka[kind]({ createPartitioner: Partitioners.DefaultPartitioner, ...options });
    this.clients.push(client);
    await client.connect();
    return client;
  }

  // produce writes counts[p] records to each partition p, twice a second, as long as wanted returns true.
  async produce(topic, counts, { bytes = 20, wanted = () => this.running } = {}) {
    const producer = await this.connect(topic + "-writer", "producer");
    const some = (n, partition) => Array.from({ length: n }, () => ({ partition, key: `k${partition}`, value: randomBytes(bytes / 2).toString("hex") }));
    (async () => {
      for (; wanted(); await sleep(500)) producer.send({ topic, messages: counts.flatMap(some) }).catch(() => {}); // brokers are lost on purpose
    })();
  }

  // consume starts a member that passes each record to handle, and returns when it has joined.
  async consume(groupId, topic, handle = () => {}, options = {}) {
    const consumer = await this.connect(options.clientId ?? groupId + "-1", "consumer", { groupId, maxWaitTimeInMs: 1000, sessionTimeout: 60_000, rebalanceTimeout: 900_000, ...options });
    await consumer.subscribe({ topic, fromBeginning: true });
    await consumer.run({ autoCommitInterval: 1000, eachMessage: async (record) => handle(record, consumer) });
  }

  // misbehave starts a group for each reason to lag, and one that keeps up.
  async misbehave() {
    await Promise.all([this.produce("orders", [10, 11, 10]), this.produce("clicks", [5, 150, 5]), this.produce("images", [4], { bytes: 4000 })]);
    await this.cluster.run("group", "seek", "archive", "orders", "--partition", "1", "--to", "earliest");
    await this.cluster.setQuota("thumbnails-1", "consumer_byte_rate", 2000);
    const payer = await this.connect("payer", "producer", { transactionalId: "payer", transactionTimeout: 900_000 });
    await this.connect("refunds", "producer").then((p) => p.send({ topic: "payments", messages: [{ value: "first" }] }));
    await (await payer.transaction()).send({ topic: "payments", messages: [{ value: "never committed" }] });
    await this.produce("payments", [2]);
    let blocked;
    const blocks = new Promise((resolve) => (blocked = resolve));
    await Promise.all([
      this.consume("healthy", "orders"),
      this.consume("ledger", "payments"), // KafkaJS reads committed records by default
      this.consume("thumbnails", "images"),
      this.consume("scoring", "clicks", ({ partition }) => partition === 1 && sleep(20), { maxBytesPerPartition: 4000 }),
      this.consume("billing", "orders", ({ topic, partition, message }, consumer) => {
        if (partition === 2 && Number(message.offset) >= 5) consumer.pause([{ topic, partitions: [2] }]);
      }),
      // This member keeps its session, but never finishes a record. So it does not join the next rebalance.
      this.consume("shipping", "orders", async ({ message, heartbeat }) => {
        if (Number(message.offset) < 40) return;
        for (blocked(); this.running; await sleep(1000)) await heartbeat().catch(() => {});
      }),
    ]);
    await blocks;
    this.consume("shipping", "orders", undefined, { clientId: "shipping-2" }).catch(() => {});
  }

  stop() {
    this.running = false;
    for (const client of this.clients) client.disconnect().catch(() => {}); // some wait for a broker that is gone
  }
}

// until repeats an attempt until it does not throw. Measurements need up to a minute.
async function until(attempt) {
  for (const end = Date.now() + patience; ; await sleep(1000)) {
    try {
      return await attempt();
    } catch (error) {
      if (Date.now() > end) throw error;
    }
  }
}

// operatorOf returns a function that opens the overview, clicks Look at a finding and then some links, and checks the
// sentence and the advice at the top of the page where that ends.
function operatorOf(page, url) {
  return (finding, links, sentence, advice) => until(async () => {
    if (1 + links.length > 3) throw new Error("more than three clicks");
    await page.goto(url);
    const found = page.locator(".finding", { hasText: finding });
    if (!(await found.count())) throw new Error(`the overview does not name ${finding}:\n${await page.innerText("main")}`);
    for (const link of [found.first().getByRole("link", { name: "Look" }), ...links.map((name) => page.getByRole("link", { name }))]) {
      const from = page.url();
      await link.click({ timeout: 30_000 });
      await page.waitForURL((to) => to.href !== from);
    }
    const [headline, detail] = [await page.innerText(".health b", { timeout: 1000 }), await page.innerText(".health p", { timeout: 1000 })];
    if (!sentence.test(headline) || !advice.test(detail)) throw new Error(`${page.url()} says "${headline} ${detail}", want ${sentence} and ${advice}`);
    console.log(`  ${1 + links.length} click${links.length ? "s" : ""}: ${headline}`);
  });
}

async function findLaggingGroups(page, url, check) {
  const find = operatorOf(page, url);
  await find("group archive", [], /^Partition 1 of orders lags because the group has no members/, /Start its consumers/);
  await find("group shipping", [], /^Partition \d of orders lags because the group is rebalancing/, /max.poll.interval.ms/);
  await find("group thumbnails", [], /^Partition 0 of images lags because a quota throttles the member thumbnails-1/, /consumer_byte_rate/);
  await find("group ledger", [], /^Partition 0 of payments lags because a transaction is open at offset 1,/, /Let its producer commit/);
  await find("group ledger", ["See the producer"], /^The producer payer has a transaction open at offset 1\./, /Restart it/);
  await check(page, "producers");
  await find("group billing", [], /^Partition 2 of orders lags because the member billing-1 has committed nothing there/, /the record at offset \d/);
  // The chart shows that only this partition falls behind.
  const { lines } = JSON.parse(await page.locator(".chart").last().getAttribute("data-chart"));
  const [stuck, other] = lines.map((line) => line.values.filter((v) => v !== null));
  if (lines[0].label !== "orders 2" || new Set(stuck).size < 4 || stuck.at(-1) < 5 * other.at(-1)) throw new Error(`the chart has ${JSON.stringify(lines)}`);
  await check(page, "group-stuck");
  await find("group scoring", [], /^Partition 1 of clicks lags because the member scoring-1 reads \d.* while producers write \d/, /more members do not help/);
  await find("of clicks is hot", [], /^Partition 1 of clicks is hot because producers send it 9\d %/, /Look for a key/);
  await page.goto(url);
  const findings = await page.locator(".finding").allInnerTexts();
  if (findings.some((text) => /group healthy|of orders is hot/.test(text))) throw new Error(`a false alarm among: ${findings}`);
  await check(page, "overview-trouble");
}

// findSlowPartitions writes more than the network to broker 3 carries. With two replicas writes wait for it, and with
// three it falls behind.
async function findSlowPartitions(page, cluster, apps, check) {
  const find = operatorOf(page, cluster.url);
  const partitions = await (await fetch(`${cluster.url}/v1/partitions?topic=uploads`)).json();
  const slow = partitions.find((p) => p.replicas.includes(3) && p.leader !== 3).partition;
  cluster.bytesPerSecond = 40_000;
  await apps.produce("uploads", partitions.map((p) => (p.partition === slow ? 2 : 0)), { bytes: 20_000, wanted: () => cluster.bytesPerSecond < Infinity });
  await find("of uploads is slow", [], new RegExp(`^Partition ${slow} of uploads is slow because writes wait .* for broker 3\\.`), /the network and the load of broker 3/);
  await check(page, "partitions-slow");
  await find("of orders is at risk", [], /^Partition \d of orders is at risk because records take more than five seconds to reach broker 3/, /of broker 3/);
  cluster.bytesPerSecond = Infinity;
}

// Path, and a text from the brokers that are left.
const everyPage = [
  ["/", "Busiest topics"], ["/topics", "clicks"], ["/topics/orders/partitions", "Where its records are read"], ["/topics/orders/messages", "k1"],
  ["/topics/orders/groups", "billing"], ["/topics/orders/settings", "retention.ms"], ["/topics/events/table", "Columns"], ["/groups", "ledger"],
  ...["archive", "billing", "ledger", "scoring", "healthy"].map((id) => [`/group?id=${id}`, "History"]),
  ["/tables", "topics.events"], ["/schemas", "orders-value"], ["/brokers", "Disks"], ["/bucket", "Storage per month"], ["/transactions", "payer"],
  ["/transactions/producers?topic=payments", "open at offset 1"], ["/access/quotas", "thumbnails-1"], ["/find?q=i", "clicks"],
];

// loseABroker freezes broker 3, which keeps its connections open, and then kills it. Once the others have taken over, every
// page has its data at the first attempt.
async function loseABroker(page, cluster, check) {
  const shown = async (where) => [(await page.goto(cluster.url + where)).status(), await page.innerText("main")];
  for (const signal of ["SIGSTOP", "SIGKILL"]) {
    cluster.brokers[3].process.kill(signal);
    // These pages are for that very moment.
    for (const where of ["/", "/brokers", "/topics", "/groups", "/group?id=billing", "/bucket", "/transactions"]) {
      const [status, text] = await shown(where);
      if (status !== 200) throw new Error(`right after ${signal}, ${where} has status ${status}:\n${text}`);
    }
    await until(async () => {
      const partitions = await (await fetch(`${cluster.url}/v1/partitions`)).json();
      if (partitions.some((p) => p.replicas.length === 3 && ![1, 2].includes(p.leader)) || /not listed its groups/.test(await shown("/groups"))) throw new Error("brokers 1 and 2 have not taken over");
    });
    for (const [where, want] of everyPage) {
      const [status, text] = await shown(where);
      if (status !== 200 || !text.includes(want)) throw new Error(`after ${signal}, ${where} has status ${status}, and should show "${want}":\n${text}`);
    }
  }
  await operatorOf(page, cluster.url)("without a leader", ["uploads", "Partitions"], /^Partition \d of uploads cannot be written or read because it lacks broker 3/, /Start the brokers/);
  await page.goto(cluster.url + "/bucket");
  await page.getByText("as copy").waitFor();
  await check(page, "bucket-of-three");
}

export async function findReasons(page, check) {
  const cluster = new Cluster();
  const apps = new Applications(cluster);
  try {
    await cluster.start();
    const create = (name, partitions, ...more) => cluster.run("topic", "create", name, "-p", partitions, "--tiered=false", ...more);
    fs.writeFileSync(path.join(cluster.dir, "order.avsc"), '"string"');
    await Promise.all([create("orders", "3", "--tiered"), create("clicks", "3"), create("images", "1"), create("payments", "1"), create("uploads", "3", "--replicas", "2"),
      create("events", "1", "--tiered", "-c", "tidewater.iceberg.mode=key_value"), cluster.run("schema", "add", "orders-value", "order.avsc")]);
    await apps.produce("events", [1]);
    await apps.misbehave();
    await findLaggingGroups(page, cluster.url, check);
    await cluster.run("topic", "restore", "orders", "--as", "copy");
    await findSlowPartitions(page, cluster, apps, check);
    await loseABroker(page, cluster, check);
  } catch (error) {
    error.stack += "\nthe last lines of the three brokers:\n" + cluster.log.split("\n").slice(-15).join("\n");
    throw error;
  } finally {
    await page.goto("about:blank"); // a live page would report that the brokers are gone
    apps.stop();
    await cluster.stop();
  }
}
