// Uses the pages for Kafka Connect as a person would, with a real worker that requires TLS and a login. What the pages
// claim is checked at the worker's REST API, and in the files that its connectors write.
import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import https from "node:https";
import path from "node:path";
import { password } from "./seed.mjs";

const workerPassword = "password-of-the-worker";
const secret = "secret-of-the-connector";
const sink = "org.apache.kafka.connect.file.FileStreamSinkConnector";
const patience = 180_000;

// until waits for a condition. An exception counts as "not yet".
async function until(what, ready) {
  for (const end = Date.now() + patience; ; await new Promise((later) => setTimeout(later, 500))) {
    const got = await (async () => ready())().catch((error) => error);
    if (got === true) return;
    if (Date.now() > end) throw new Error(`gave up waiting for ${what}: ${got}`);
  }
}

// Worker is a Connect cluster of one worker. Its constructor configures a broker that has not started yet.
export class Worker {
  log = "";

  constructor(broker) {
    this.broker = broker;
    this.jars = execFileSync("test/e2e/kafka-jars", { encoding: "utf8" }).trim();
    const [port, unused] = execFileSync("python3", ["test/e2e/ports.py", "2"], { encoding: "utf8" }).trim().split(" ");
    this.url = `https://127.0.0.1:${port}`;
    const keytool = (...args) => execFileSync("keytool", [...args, "-keystore", "worker.p12", "-storepass", "changeit", "-alias", "worker"], { cwd: broker.dir, stdio: "pipe" });
    keytool("-genkeypair", "-keyalg", "EC", "-dname", "CN=worker", "-ext", "SAN=ip:127.0.0.1");
    this.ca = keytool("-exportcert", "-rfc");
    broker.env = {
      ...process.env,
      TIDEWATER_CONNECT_CLUSTERS: `main=${this.url},staging=http://127.0.0.1:${unused}`,
      TIDEWATER_CONNECT_KEYS_FILE: this.keys(workerPassword),
    };
  }

  keys(password) {
    return this.broker.file("connect-keys.yaml", `- cluster: main\n  user: console\n  password: ${password}\n  ca: ${this.broker.file("worker.pem", this.ca)}\n`);
  }

  async start() {
    const file = (name, ...lines) => this.broker.file(name, lines.join("\n") + "\n");
    const login = ["security.protocol=SASL_PLAINTEXT", "sasl.mechanism=SCRAM-SHA-512",
      `sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="admin" password="${password}";`];
    const properties = file("worker.properties", `bootstrap.servers=${this.broker.kafka}`, "group.id=workers", "offset.flush.interval.ms=1000",
      "plugin.discovery=service_load", `listeners=${this.url}`, "listeners.https.ssl.keystore.location=worker.p12", "listeners.https.ssl.keystore.password=changeit",
      "rest.extension.classes=org.apache.kafka.connect.rest.basic.auth.extension.BasicAuthSecurityRestExtension",
      ...["", "producer.", "consumer.", "admin."].flatMap((prefix) => login.map((line) => prefix + line)),
      ...["key", "value"].map((part) => `${part}.converter=org.apache.kafka.connect.storage.StringConverter`),
      ...["offset", "config", "status"].flatMap((kind) => [`${kind}.storage.topic=connect-${kind}`, `${kind}.storage.replication.factor=1`]));
    const jaas = file("jaas.conf", "KafkaConnect { org.apache.kafka.connect.rest.basic.auth.extension.PropertyFileLoginModule required",
      `file="${file("worker-users", "console=" + workerPassword)}"; };`);
    this.child = spawn("java", ["-Xmx384m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Djava.security.auth.login.config=" + jaas,
      "-cp", path.join(this.jars, "*"), "org.apache.kafka.connect.cli.ConnectDistributed", properties], { cwd: this.broker.dir });
    for (const out of [this.child.stdout, this.child.stderr]) out.on("data", (text) => (this.log += text));
    this.broker.children.push(this.child);
    await until("the worker", async () => this.child.exitCode !== null || (await this.ask("/health")).status === "healthy");
    assert.equal(this.child.exitCode, null, "the worker has stopped:\n" + this.log);
  }

  // ask calls the REST API, and posts body if there is one.
  async ask(where, body) {
    const request = https.request(this.url + where, { ca: this.ca, auth: "console:" + workerPassword, agent: false, method: body ? "POST" : "GET", headers: { "Content-Type": "application/json" } });
    const [response] = await once(request.end(JSON.stringify(body)), "response");
    return JSON.parse(Buffer.concat(await response.toArray()));
  }

  // reaches waits until the states of a connector and its tasks are the given ones.
  reaches(name, ...states) {
    return until(`${name} to be ${states}`, async () => {
      const status = await this.ask(`/connectors/${encodeURIComponent(name)}/status`);
      assert.deepEqual([status.connector, ...status.tasks].map((one) => one.state), states);
      return true;
    });
  }
}

export async function useConnect(page, worker, check) {
  const { broker } = worker;
  const cluster = broker.url + "/connect/main";
  const shows = (text) => page.getByText(text).first().waitFor();
  const click = (name) => Promise.all([page.waitForEvent("load"), page.getByRole("button", { name, exact: true }).click()]);
  const follow = (name) => Promise.all([page.waitForEvent("load"), page.getByRole("link", { name, exact: true }).click()]);
  const open = (url, text) => until(`"${text}" on ${url}`, async () => {
    await page.goto(url);
    const shown = await page.innerText("main");
    return shown.includes(text) || shown;
  });
  const connector = (name, text) => open(`${cluster}/connector?name=${encodeURIComponent(name)}`, text);
  const change = async (properties) => {
    const field = page.getByLabel("Configuration as JSON");
    await field.fill(JSON.stringify({ ...JSON.parse(await field.inputValue()), ...properties }, null, 2));
  };
  const copied = (file, lines) => until(`${lines} in ${file}`, () => fs.readFileSync(path.join(broker.dir, file), "utf8").includes(lines));
  const leaks = [];
  page.on("response", async (response) => {
    const text = await response.text().catch(() => ""); // a redirect has none
    if (text.includes(workerPassword) || (text.includes(secret) && response.request().method() === "GET")) leaks.push(response.url());
  });

  await broker.run(["topic", "create", "orders", "-p", "2"]);
  await broker.run(["produce", "orders"], "first\n");
  await worker.start();
  await open(cluster, "There are no connectors yet");
  await check(page, "connectors-empty");

  // Create: the plugin refuses a wrong value, and a check stores nothing.
  await follow("Create a connector");
  await check(page, "connector-plugins");
  await follow("FileStreamSinkConnector");
  await change({ name: "orders-archive", topics: "orders", file: "archive/orders.txt", "tasks.max": "many", "archive.password": secret });
  await click("Create connector");
  await shows("Not a number of type INT");
  await check(page, "connector-create");
  await change({ "tasks.max": 2 });
  await click("Only validate");
  await shows("The plugin found no problems");
  assert.deepEqual(await worker.ask("/connectors"), []);
  await click("Create connector");
  await shows("The connector was saved");

  // More connectors: one with markup in its name, and one whose secret only its plugin's definition reveals.
  const odd = "<b>a&b?#<b> ü";
  await worker.ask("/connectors", { name: odd, config: { "connector.class": sink, topics: "orders", file: "odd.txt" } });
  await worker.ask("/connectors", { name: "heartbeats", initial_state: "STOPPED", config: {
    "connector.class": "org.apache.kafka.connect.mirror.MirrorHeartbeatConnector", "source.cluster.alias": "a", "target.cluster.alias": "b", "ssl.keystore.certificate.chain": secret } });
  await connector("heartbeats", "ssl.keystore.certificate.chain");
  assert.equal(await page.locator("dd .tag").count(), 1);
  await connector(odd, "The connector runs");
  assert.equal(await page.innerText("h1"), odd);
  await follow("Edit or delete");
  await page.getByLabel("to confirm").fill(odd);
  await click("Delete connector");
  await shows("The connector was deleted");
  await worker.ask("/connectors", { name: "orders-audit", config: { "connector.class": sink, topics: "orders", file: "audit.txt" } });
  assert.deepEqual((await worker.ask("/connectors")).sort(), ["heartbeats", "orders-archive", "orders-audit"]);
  await worker.reaches("orders-audit", "RUNNING", "RUNNING");

  // Both tasks fail, because their directory is missing. One is restarted alone, and then the rest.
  await worker.reaches("orders-archive", "RUNNING", "FAILED", "FAILED");
  await open(broker.url + "/connect", "1 of 3 connectors failed");
  await shows("connection refused");
  await check(page, "connect-clusters");
  await follow("Open main");
  await check(page, "connectors");
  await connector("orders-archive", "NoSuchFileException: archive/orders.txt");
  await check(page, "connector");
  await page.getByText("Stack trace").click();
  await shows("FileStreamSinkTask.start");
  await check(page, "connector-trace");
  fs.mkdirSync(path.join(broker.dir, "archive"));
  await click("Restart task 1");
  await worker.reaches("orders-archive", "RUNNING", "FAILED", "RUNNING");
  await click("Restart what failed");
  await shows("The connector runs"); // by a live update
  await copied("archive/orders.txt", "first");
  await connector("orders-archive", "Show the lag");
  await check(page, "connector-running");
  await follow("Show the lag");
  await shows("connector-consumer-orders-archive-");

  await connector("orders-archive", "The connector runs");
  await click("Pause");
  await worker.reaches("orders-archive", "PAUSED", "PAUSED", "PAUSED");
  await connector("orders-archive", "The connector is paused");
  await click("Stop");
  await worker.reaches("orders-archive", "STOPPED");
  await connector("orders-archive", "The connector is stopped");
  await click("Resume");
  await worker.reaches("orders-archive", "RUNNING", "RUNNING", "RUNNING");
  await connector("orders-archive", "The connector runs");
  fs.rmSync(path.join(broker.dir, "archive"), { recursive: true }); // only a task that starts again notices that
  await click("Restart all");
  await worker.reaches("orders-archive", "RUNNING", "FAILED", "FAILED");

  // Edit: a new address does not get the stored secret, and another change keeps it.
  await follow("Edit or delete");
  await check(page, "connector-edit");
  await change({ "archive.url": "https://elsewhere.example" });
  await click("Save");
  await shows("Enter their values again: archive.password");
  await change({ "archive.url": undefined, file: "moved.txt", "tasks.max": 1 });
  await click("Save");
  await shows("The connector was saved");
  assert.deepEqual(await worker.ask("/connectors/orders-archive/config"),
    { name: "orders-archive", "connector.class": sink, topics: "orders", file: "moved.txt", "tasks.max": "1", "archive.password": secret });
  await broker.run(["produce", "orders"], "second\n");
  await copied("moved.txt", "second");

  // A wrong login, a worker that hangs, and one that is dead.
  worker.keys("wrong");
  await open(cluster, "refused the broker's login");
  worker.keys(workerPassword);
  await open(cluster, "orders-archive");
  worker.child.kill("SIGSTOP");
  await shows("The state of the connectors is unknown"); // by a live update
  await check(page, "connectors-unknown");
  worker.child.kill("SIGKILL");
  await connector("orders-archive", "connection refused");

  assert.deepEqual(leaks, [], "pages with a secret");
  assert.match(broker.log, /edit connector.*file,tasks\.max.*archive\.password/);
  assert.ok(!broker.log.includes(secret) && !broker.log.includes(workerPassword), "the broker's log has a secret");
}
