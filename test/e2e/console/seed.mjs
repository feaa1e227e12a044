// Starts a development broker with logins and ACLs, and gives it topics, tables, groups, schemas and traffic.
import { execFile, spawn } from "node:child_process";
import crypto from "node:crypto";
import { once } from "node:events";
import fs from "node:fs";
import os from "node:os";
import path from "node:path";
import { promisify } from "node:util";

const binary = path.resolve("bin/tidewater");
export const password = "first secret";

const orderSchema = JSON.stringify({
  type: "object",
  properties: { order: { type: "string" }, sku: { type: "string" }, qty: { type: "integer" }, total: { type: "number" }, country: { type: "string" } },
  required: ["total"],
});
const avro = (...more) => JSON.stringify({
  type: "record", name: "Payment", namespace: "shop",
  fields: [{ name: "order", type: "string" }, { name: "cents", type: "long" }, ...more],
});

let serial = 0;
const pick = (list) => list[(serial * 7 + (serial >> 2)) % list.length];
const makers = {
  orders: () => ({ order: `A-${88000 + serial}`, sku: pick(["TENT-2P", "STOVE-X", "ROPE-60", "AXE-S", "LAMP-H"]), qty: 1 + (serial % 3), total: 19.5 + (serial % 40) * 7, country: pick(["NO", "DE", "SE", "FR"]) }),
  clicks: () => ({ session: `s-${serial % 977}`, page: pick(["/", "/tents", "/cart", "/checkout"]), agent: "Mozilla/5.0 (X11; Linux x86_64)", trace: crypto.randomUUID() }),
  sensors: () => ({ sensor: `t-${serial % 31}`, celsius: 15 + (serial % 90) / 10 }),
  sessions: () => ({ session: `s-${serial % 977}`, user: serial % 211 }),
};
const lines = (topic, n) => Array.from({ length: n }, () => `k${++serial}|${JSON.stringify(makers[topic]())}\n`).join("");

export class Broker {
  dir = fs.mkdtempSync(path.join(os.tmpdir(), "tidewater-console-"));
  children = [];
  log = "";

  file(name, text) {
    fs.writeFileSync(path.join(this.dir, name), text, { mode: 0o600 });
    return name;
  }

  spawn(...args) {
    const child = spawn(binary, args, { cwd: this.dir, env: this.env });
    child.stdin.on("error", () => {}); // the child has been stopped
    child.stderr.on("data", (text) => (this.log += text));
    this.children.push(child);
    return child;
  }

  // start starts the broker. Its flags replace the usual ones.
  async start(...flags) {
    const free = ["kafka", "admin", "catalog", "s3", "registry"].flatMap((name) => [`--${name}-addr`, "127.0.0.1:0"]);
    const child = this.spawn("dev", ...free, "--memory", "64MiB", "--kafka-security", "SASL_PLAINTEXT", "--authorization", "--super-users", "User:admin",
      "--sasl-users-file", this.file("users", `admin:${password}\n`), ...flags);
    const banner = await new Promise((resolve, reject) => {
      let text = "";
      child.stdout.on("data", (more) => (text += more).includes("Ctrl-C") && resolve(text));
      child.on("exit", () => reject(new Error("the broker has stopped:\n" + this.log)));
    });
    const address = (name) => banner.match(new RegExp(`^  ${name} +(\\S+)`, "m"))[1];
    [this.url, this.kafka, this.registry] = ["console", "Kafka", "registry"].map(address);
    this.env = { ...process.env, TIDEWATER_USER: "admin", TIDEWATER_PASSWORD_FILE: this.file("password", password) };
  }

  run(args, input = "") {
    const to = args[0] === "schema" ? ["--registry", this.registry] : ["-b", this.kafka];
    const running = promisify(execFile)(binary, [...args, ...to], { cwd: this.dir, env: this.env });
    running.child.stdin.on("error", () => {}).end(input);
    return running;
  }

  async seed() {
    const create = (name, partitions, ...more) => this.run(["topic", "create", name, "-p", partitions, ...more]);
    const properties = (...all) => all.flatMap((p) => ["-c", p]);
    await Promise.all([
      create("orders", "6", "--tiered", ...properties("tidewater.iceberg.mode=json", "tidewater.iceberg.json.schema=" + orderSchema,
        "tidewater.iceberg.target.lag.ms=2000", "segment.bytes=1048576", "local.retention.bytes=2000000")),
      create("clicks", "3", "--tiered", ...properties("segment.bytes=1048576", "local.retention.bytes=2000000")),
      create("sensors", "2", "--tiered", ...properties("tidewater.iceberg.mode=key_value")),
      create("sessions", "1", "--tiered=false"),
      this.run(["user", "set", "billing", "--new-password-file", "password"]),
      this.run(["acl", "allow", "billing", "--operation", "read,describe", "--topic", "orders", "--group", "billing"]),
      this.run(["schema", "add", "payments-value", this.file("1.avsc", avro())]),
    ]);
    await this.run(["schema", "add", "payments-value", this.file("2.avsc", avro({ name: "currency", type: "string", default: "EUR" }))]);
    for (const line of ["create analysts", "grant analysts --operation read --topic orders,clicks --group-prefix analysts.", "add-member analysts billing Group:data-team"]) {
      await this.run(["role", ...line.split(" ")]);
    }
    const produce = (topic) => ["produce", topic, "--key-separator", "|"];
    // That is more than memory and local retention keep, so partitions have records in all tiers.
    await this.run(produce("clicks"), lines("clicks", 120_000));
    await this.run(produce("orders"), lines("orders", 300_000) + 'x|{"order":"A-1","total":"<b>free</b>"}\n');
    await this.run(["group", "seek", "search-index", "clicks", "--to", "earliest"]);
    this.spawn("consume", "orders", "--group", "billing", "--follow", "-b", this.kafka).stdout.resume();
    const producers = Object.keys(makers).map((topic) => [topic, this.spawn(...produce(topic), "-b", this.kafka)]);
    this.traffic = setInterval(() => {
      const wave = 1.5 + Math.sin(Date.now() / 4000);
      producers.forEach(([topic, child], i) => child.stdin.write(lines(topic, Math.ceil((wave * 120) / (i + 1)))));
    }, 500);
  }

  async stop() {
    clearInterval(this.traffic);
    const running = this.children.filter((child) => child.exitCode === null && child.signalCode === null);
    await Promise.all(running.map((child) => child.kill("SIGKILL") && once(child, "exit")));
    fs.rmSync(this.dir, { recursive: true, force: true });
  }
}
