// The console of a source shows a real read replica and a real drill, and notices when the replica stops and is promoted.
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import os from "node:os";
import path from "node:path";
import { promisify } from "node:util";
import { freeAddresses } from "./cluster.mjs";

const binary = path.resolve("bin/tidewater");

export async function watchReplicas(page, visit, check) {
  const cwd = fs.mkdtempSync(path.join(os.tmpdir(), "tidewater-console-"));
  const [kafka, store, source, eu, us] = await freeAddresses(5);
  const bucket = ["--bucket", `s3://tidewater?endpoint=http://${store}&region=us-east-1`, "--bucket-access-key", "tidewater", "--bucket-secret-key", "tidewater"];
  const children = [];
  let log = "", traffic;
  const run = (...args) => promisify(execFile)(binary, args, { cwd });
  const background = (...args) => {
    const child = spawn(binary, args, { cwd });
    child.stdin.on("error", () => {}); // the child has been stopped
    child.stderr.on("data", (text) => (log += text));
    children.push(child);
    return child;
  };
  const start = (command, name, admin, ...more) => new Promise((resolve, reject) => {
    const child = background(command, "--data-dir", name, "--memory", "64MiB", "--admin-addr", admin, "--catalog-addr", "127.0.0.1:0", "--registry-addr", "127.0.0.1:0", ...more);
    child.stdout.on("data", () => resolve(child)); // its first line says that it is ready
    child.on("exit", () => reject(new Error(`${name} has stopped`)));
  });
  const shows = (where, text) => visit(page, `http://${source}${where}`, text);
  try {
    await start("dev", "source", source, "--s3-addr", store, "--kafka-addr", kafka, "--console-replicas", `eu=http://${eu},us=http://${us}`, "--console-drill-metrics", "drill.prom");
    await run("topic", "create", "orders", "-p", "3", "--tiered", "-b", kafka);
    const producer = background("produce", "orders", "-b", kafka);
    traffic = setInterval(() => producer.stdin.write('{"sku":"TENT-2P"}\n'.repeat(100)), 250);
    await shows("/bucket", "There is no result of a drill");
    const [, second] = await Promise.all([["eu", eu], ["us", us]].map(([name, admin]) => start("replica", name, admin, ...bucket, "--kafka-addr", "127.0.0.1:0")));
    await visit(page, `http://${eu}/topics`, "orders");
    await run("restore", "--drill", ...bucket, "--verify", "all", "--drill-dir", cwd, "--metrics-file", "drill.prom");
    await shows("/", "Everything works");
    await page.waitForFunction(() => JSON.parse([...document.querySelectorAll(".chart")].at(-1).dataset.chart).lines[0].values.filter((v) => v !== null).length >= 3);
    await check(page, "overview-replicas");

    second.kill("SIGKILL");
    await shows("/", "The read replica us does not answer");
    await page.locator(".finding", { hasText: "replica us" }).getByRole("link", { name: "Look" }).click();
    for (const text of ["follows", "last seen", "passed", "Recovery time"]) await page.locator("#replicas, #drill").getByText(text).waitFor();
    await page.evaluate(() => scrollTo(0, 0));
    await check(page, "bucket-replicas");

    await visit(page, `http://${eu}/bucket`, "This cluster is a read replica");
    await check(page, "bucket-of-replica");
    await run("replica", "promote", "--admin", eu);
    await shows("/bucket", "The read replica eu was promoted");
    await check(page, "bucket-promoted");
  } catch (error) {
    error.stack += "\nthe last lines of the source and its replicas:\n" + log.split("\n").slice(-15).join("\n");
    throw error;
  } finally {
    await page.goto("about:blank"); // a live page would report that the broker is gone
    clearInterval(traffic);
    await Promise.all(children.filter((child) => child.exitCode === null && child.signalCode === null).map((child) => child.kill("SIGKILL") && once(child, "exit")));
    fs.rmSync(cwd, { recursive: true });
  }
}
