// Starts three brokers with a bucket, and lets a test slow down, freeze and kill them.
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import net from "node:net";
import os from "node:os";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";

const binary = path.resolve("bin/tidewater");
const listen = async (server) => (await once(server.listen(0, "127.0.0.1"), "listening"), `127.0.0.1:${server.address().port}`);
const connect = (address) => net.connect({ host: "127.0.0.1", port: Number(address.split(":")[1]), noDelay: true });

export async function freeAddresses(n) {
  const servers = Array.from({ length: n }, () => net.createServer());
  const addresses = await Promise.all(servers.map(listen));
  await Promise.all(servers.map((server) => once(server.close(), "close")));
  return addresses;
}

export class Cluster {
  dir = fs.mkdtempSync(path.join(os.tmpdir(), "tidewater-console-"));
  brokers = []; // by id, from 1
  log = "";
  // bytesPerSecond limits each connection from another broker to broker 3. Heartbeats have their own, so it stays up.
  bytesPerSecond = Infinity;
  proxy = net.createServer({ noDelay: true }, (from) => this.forward(from));

  async forward(from) {
    const to = connect(this.brokers[3].rpc);
    for (const socket of [from, to]) socket.on("error", () => {}).on("close", () => (from.destroy(), to.destroy()));
    to.pipe(from);
    try {
      for await (const bytes of from) {
        if (this.bytesPerSecond < Infinity && bytes.length > 2000) await sleep((1000 * bytes.length) / this.bytesPerSecond);
        to.write(bytes);
      }
    } catch {} // a broker has closed the connection
  }

  async start() {
    const proxied = await listen(this.proxy);
    const free = await freeAddresses(12);
    for (const id of [1, 2, 3]) {
      const [kafka, admin, rpc, registry] = free.splice(0, 4);
      this.brokers[id] = { id, kafka, admin, rpc, registry, advertised: id === 3 ? proxied : rpc };
    }
    const all = this.brokers.slice(1);
    fs.mkdirSync(path.join(this.dir, "bucket"));
    fs.writeFileSync(path.join(this.dir, "prices.yaml"), "currency: USD\nper-gib-month: 0.023\nper-1000-puts: 0.005\nper-1000-gets: 0.0004\n");
    await Promise.all(all.map((b) => new Promise((resolve, reject) => {
      b.process = spawn(binary, ["broker", "--node-id", b.id, "--data-dir", `node-${b.id}`, "--memory", "128MiB", "--kafka-addr", b.kafka, "--admin-addr", b.admin,
        "--registry-addr", b.registry, "--catalog-addr", "", "--rpc-addr", b.rpc, "--rpc-advertised", b.advertised, "--seeds", all.map((o) => o.advertised).join(),
        "--group-initial-delay", "0s", "--bucket", `file://${this.dir}/bucket`, "--bucket-prices-file", "prices.yaml"], { cwd: this.dir });
      b.process.stderr.on("data", (text) => (this.log += text));
      b.process.stdout.on("data", resolve); // its only line says that it is ready
      b.process.on("exit", () => reject(new Error(`broker ${b.id} has stopped:\n${this.log}`)));
    })));
    this.url = `http://${this.brokers[1].admin}`;
  }

  // run runs a command against broker 1.
  run(...args) {
    const { kafka, admin, registry } = this.brokers[1];
    const to = args[0] === "schema" ? ["--registry", `http://${registry}`] : args[1] === "restore" ? ["--admin", admin] : ["-b", kafka];
    return promisify(execFile)(binary, [...args, ...to], { cwd: this.dir });
  }

  // setQuota sends AlterClientQuotas v0, which KafkaJS lacks.
  async setQuota(clientID, key, value) {
    const number = (size, write, n) => { const b = Buffer.alloc(size); b[write](n); return b; };
    const [short, int] = [(n) => number(2, "writeInt16BE", n), (n) => number(4, "writeInt32BE", n)];
    const text = (s) => Buffer.concat([short(s.length), Buffer.from(s)]);
    const no = Buffer.alloc(1);
    const request = Buffer.concat([short(49), short(0), int(1), text("test"), // the header
      int(1), int(1), text("client-id"), text(clientID), int(1), text(key), number(8, "writeDoubleBE", value), no, no]);
    const socket = connect(this.brokers[1].kafka);
    socket.write(Buffer.concat([int(request.length), request]));
    const [response] = await once(socket, "data");
    socket.destroy();
    if (response.readInt16BE(16) !== 0) throw new Error(`the quota was refused: ${response}`);
  }

  async stop() {
    const running = this.brokers.map((b) => b.process).filter((child) => child?.exitCode === null && child.signalCode === null);
    await Promise.all(running.map((child) => child.kill("SIGKILL") && once(child, "exit")));
    this.proxy.close();
    fs.rmSync(this.dir, { recursive: true });
  }
}
