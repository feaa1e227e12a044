// Walks through the console in Chromium. The script "run" in this directory says what it checks.
import assert from "node:assert/strict";
import fs from "node:fs";
import { createRequire } from "node:module";
import path from "node:path";
import { useConnect, Worker } from "./connect.mjs";
import { useForms } from "./forms.mjs";
import { watchLink } from "./links.mjs";
import { useMessages } from "./messages.mjs";
import { findReasons } from "./operator.mjs";
import { watchReplicas } from "./replicas.mjs";
import { checkSchema } from "./schemas.mjs";
import { Broker, password } from "./seed.mjs";
import { useStoppedTable } from "./tables.mjs";
import { useTransform } from "./transforms.mjs";

const require = createRequire(path.resolve(".console-test/package.json"));
const axe = require("axe-core");
const { chromium } = require("playwright-core");
const UPNG = require("upng-js");

// Name, path, and a text that shows that the page has its data.
const pages = [
  ["create-topic", "/create-topic", "More properties"],
  ["settings", "/topics/orders/settings", "retention.ms"],
  ["schemas", "/schemas", "payments-value"],
  ["schema", "/schema?subject=payments-value", "currency"],
  ["connect-none", "/connect", "connect-clusters"],
  ["users", "/access", "billing"],
  ["roles", "/access/roles", "Group:data-team"],
  ["account", "/access/account", "super user"],
  ["acls", "/access/acls", "User:billing"],
  ["quotas", "/access/quotas", "No client has a quota"],
  ["audit", "/audit", "acl.create"],
  ["audit-no-match", "/audit?principal=nobody", "No event matches"],
  ["transactions", "/transactions", "No producer uses transactions"],
  ["no-producers", "/transactions/producers", "Choose a partition"],
  ["find", "/find?q=s", "search-index"],
  ["not-found", "/topics/nothing/partitions", "There is no topic"],
  ["brokers", "/brokers", "controller"],
  ["reset", "/group/reset?id=search-index&to=latest", "skips"],
  ["groups", "/groups", "billing"],
  ["topic-groups", "/topics/orders/groups", "billing"],
  ["tables", "/tables", "topics.orders"],
  ["table", "/topics/orders/table", "<b>free</b>"],
  ["table-files", "/topics/orders/table/files", ".parquet"],
  ["query-error", "/topics/orders/table/query?sql=SELECT+sku,+sum(totl)+FROM+orders+GROUP+BY+sku", "There is no column totl"],
  ["sql", "/sql", "topics.sensors"],
  ["bucket", "/bucket", "clicks"],
  ["group", "/group?id=search-index", "the group has no members"],
  ["partitions", "/topics/orders/partitions", "Copied to the bucket"],
  ["topics", "/topics", "sessions"],
  ["overview", "/", "Busiest topics"],
];
const looks = {
  light: { colorScheme: "light", viewport: { width: 1280, height: 640 } },
  dark: { colorScheme: "dark", viewport: { width: 1280, height: 640 } },
  phone: { colorScheme: "light", viewport: { width: 390, height: 800 } },
};
const quick = Boolean(process.env.QUICK);
if (quick) delete looks.phone;
// The names of the pictures that the documentation shows.
const documentation = ["docs/console.md", "docs/connect.md"].map((file) => fs.readFileSync(file, "utf8")).join("\n");
const documented = [...documentation.matchAll(/\(console\/([a-z-]+)\.png\)/g)].map((match) => match[1]);
const failsOnPurpose = /\/nothing\/|totl/;
const patience = 120_000;
const failures = [];

// visit opens a page until it shows a text. Tables and groups take a moment to appear.
async function visit(page, url, text) {
  for (const end = Date.now() + patience; ; await page.waitForTimeout(500)) {
    await page.goto(url);
    const shown = await page.innerText("main");
    if (shown.includes(text)) return;
    if (Date.now() > end || shown.includes("failed to show")) throw new Error(`${url} does not show "${text}":\n${shown}`);
  }
}

// check checks the current page in each look.
async function check(page, name) {
  await page.evaluate(() => document.querySelector("#pause")?.click());
  await page.evaluate(axe.source);
  for (const [look, { colorScheme, viewport }] of Object.entries(looks)) {
    await page.emulateMedia({ colorScheme });
    await page.setViewportSize(viewport);
    await page.evaluate(() => new Promise((drawn) => requestAnimationFrame(() => requestAnimationFrame(drawn))));
    const fail = (what) => failures.push(`${name}, ${look}: ${what}`);
    // Without preload, axe does not fetch the stylesheets again.
    for (const v of (await page.evaluate(() => axe.run({ preload: false, resultTypes: ["violations"] }))).violations) {
      fail(`${v.id}: ${v.help}: ${v.nodes.slice(0, 3).map((node) => node.html.slice(0, 140)).join(" ")}`);
    }
    if (await page.evaluate(() => document.documentElement.scrollWidth > innerWidth)) fail("the page is wider than the window");
    if (await page.locator(".chart:not(:has(canvas))").count()) fail("a chart is not drawn");
    await screenshot(page, look === "light" ? name : `${name}-${look}`);
  }
  // Only the rows of a user's table, which may have any number of columns, may scroll sideways on a laptop.
  await page.emulateMedia({ colorScheme: "light" });
  await page.setViewportSize({ width: 1440, height: 900 });
  await page.evaluate(() => new Promise((drawn) => requestAnimationFrame(() => requestAnimationFrame(drawn))));
  const cut = await page.$$eval(".scroll:not(:has(.cells)), .card", (all) => all.filter((e) => e.scrollWidth > e.clientWidth + 1).map((e) => e.ariaLabel ?? e.innerText.slice(0, 40)));
  for (const part of cut) failures.push(`${name}: "${part}" is cut off at 1,440 pixels`);
  await screenshot(page, name + "-1440");
  await page.setViewportSize(looks.light.viewport);
}

async function screenshot(page, name) {
  for (const dir of [process.env.ALL_SCREENSHOTS, documented.includes(name) && process.env.SCREENSHOTS].filter(Boolean)) {
    // The window gets the height of the page, so that the menu has it, too.
    const { width, height } = page.viewportSize();
    const limit = /^(settings|messages|sql-chart)/.test(name) ? 800 : 1600;
    await page.setViewportSize({ width, height: Math.min(await page.evaluate(() => document.documentElement.scrollHeight), limit) });
    await page.evaluate(() => Object.assign(document.querySelector("#pause") ?? {}, { textContent: "live", className: "tag ok" }));
    let png = await page.screenshot();
    if (dir === process.env.SCREENSHOTS) { // with a palette, it has a third of the size
      const image = UPNG.decode(png);
      png = Buffer.from(UPNG.encode(UPNG.toRGBA8(image), image.width, image.height, 128));
    }
    fs.mkdirSync(dir, { recursive: true });
    fs.writeFileSync(path.join(dir, name + ".png"), png);
    await page.setViewportSize({ width, height });
  }
}

// plant damages the current page in each way that the walk looks for, to show that it would notice.
async function plant(page) {
  const before = failures.length;
  await page.evaluate(() => document.body.insertAdjacentHTML("beforeend", '<p style="color: red">x</p><div class="card"><img width="2000" height="9" src="/static/logo.svg"></div>'));
  await check(page, "planted");
  const found = failures.splice(before).join("\n");
  for (const want of ["Content Security Policy", "image-alt", "wider than the window", "is cut off"]) {
    if (!found.includes(want)) failures.push(`the walk does not notice a planted error: ${want}`);
  }
}

// useQueryBox types a query on a table's page, and follows the link to its snapshot.
async function useQueryBox(page, url) {
  await visit(page, url + "/topics/orders/table", "Data files");
  await page.getByLabel("Query").fill("SELECT country, sku, count(*) AS orders, sum(total) AS revenue\nFROM orders WHERE qty > 1\nGROUP BY 1, 2 ORDER BY revenue DESC LIMIT 5");
  await page.keyboard.press("Control+Enter");
  await page.getByRole("link", { name: "Link to this snapshot" }).click();
  await page.getByText("AT (VERSION =>").waitFor();
  await page.getByText("5 rows in").waitFor();
  await check(page, "query");
  assert.equal(await page.locator(".show-line-numbers .pce-line").count(), 3);
  assert.equal(await page.locator(".token.keyword").first().innerText(), "SELECT");
  const [download] = await Promise.all([page.waitForEvent("download"), page.getByRole("link", { name: "Download CSV" }).click()]);
  assert.match(fs.readFileSync(await download.path(), "utf8"), /^country,sku,orders,revenue\n(.+\n){5}$/);

  await page.getByRole("link", { name: "SQL", exact: true }).click();
  await page.waitForURL("**/sql");
  await page.getByLabel("Query").fill("SELECT time_bucket(INTERVAL 1 second, ");
  await page.getByRole("button", { name: /^kafka_timestamp / }).click();
  await page.keyboard.type(") AS time, count(*) AS readings\nFROM sensors GROUP BY 1 ORDER BY 1 LIMIT 50");
  await page.keyboard.press("Control+Enter");
  await page.locator(".chart canvas").waitFor();
  await check(page, "sql-chart");
}

// checkLongName adds a group whose name is too long for a column. It comes late, so that the documentation's pictures lack it.
async function checkLongName(page, broker) {
  const group = "com.example.warehouse.fulfilment.nightly_export.eu_central_1.v2";
  await broker.run(["group", "seek", group, "clicks", "--to", "earliest"]);
  for (const [name, where] of [["overview", "/"], ["groups", "/groups"], ["find", "/find?q=s"]]) {
    await visit(page, broker.url + where, group);
    await check(page, name + "-long-name");
  }
}

// use does what a person would: it finds by keyboard, waits for a live update, and fills in each form.
async function use(page, url) {
  const shows = (text) => page.getByText(text).first().waitFor();
  const click = (name) => page.getByRole("button", { name, exact: true }).first().click();
  await page.goto(url + "/topics");
  await page.getByRole("link", { name: "Size", exact: true }).click();
  await page.waitForURL("**/topics?sort=-size");
  assert.equal(await page.locator("tbody .name").first().innerText(), "orders");
  await page.keyboard.press("/");
  await page.keyboard.type("search-ind\n");
  await shows("the group has no members");
  await page.evaluate(() => document.querySelector(".chart").classList.add("old"));
  await page.locator(".chart:not(.old) canvas").waitFor();
  await page.getByRole("link", { name: "Reset offsets" }).click();
  await page.getByLabel("Continue at").selectOption("offset");
  await page.getByLabel("Offset", { exact: true }).fill("7");
  await click("Preview");
  await click("Reset 3 partitions");
  await shows("The offsets were reset");

  await page.goto(url + "/create-topic");
  await page.locator("[name=name]").fill("scratch");
  await click("Create topic");
  await shows("The topic was created");
  await page.getByRole("link", { name: "Settings" }).click();
  await page.getByText("retention.ms", { exact: true }).first().click();
  await page.getByLabel("Value of retention.ms", { exact: true }).fill("3600000");
  await page.keyboard.press("Enter");
  await shows("The property was saved");
  await page.getByLabel("to confirm").last().fill("scratch");
  await click("Delete topic");
  await shows("The topic was deleted");
  await click("Log out admin");
  await page.waitForURL("**/login");
}

const broker = new Broker();
const worker = process.env.CONNECT && new Worker(broker);
let browser;
walk: try {
  await broker.start();
  browser = await chromium.launch({ executablePath: process.env.CHROMIUM, args: ["--disable-gpu"] });
  const page = await browser.newPage(looks.light);
  page.setDefaultTimeout(patience);
  // Chromium reports violations of the Content-Security-Policy here.
  const refusedForm = (m) => worker && m.text().includes("status of 400");
  page.on("console", (m) => m.type() === "error" && !refusedForm(m) && !failsOnPurpose.test(page.url() + m.location().url) && failures.push(`${page.url()}: ${m.text()}`));
  page.on("pageerror", (error) => failures.push(`${page.url()}: ${error.stack}`));

  await page.goto(broker.url);
  await check(page, "login");
  await plant(page);
  await page.reload();
  await page.getByLabel("User").fill("admin");
  await page.getByLabel("Password").fill(password);
  await page.keyboard.press("Enter");
  await page.getByText("There are no topics yet").waitFor();
  await check(page, "empty");
  if (worker) {
    await useConnect(page, worker, check);
    break walk;
  }

  if (process.env.LINKS) {
    await watchLink(page, broker, visit, check);
    break walk;
  }

  if (process.env.REPLICAS) {
    await watchReplicas(page, visit, check);
    break walk;
  }

  await broker.seed();
  for (const [name, where, text] of pages.filter(([name]) => !process.env.ONLY || process.env.ONLY.split(",").includes(name))) {
    await visit(page, broker.url + where, text);
    await check(page, name);
  }
  await useQueryBox(page, broker.url);
  await checkSchema(page, broker.url, check);
  await useMessages(page, broker.url, check);
  await useTransform(page, broker.url, check);
  await useForms(page, broker.url, check);
  await checkLongName(page, broker);
  await useStoppedTable(page, broker, visit, check);
  await watchLink(page, broker, visit, check);
  await use(page, broker.url);
  if (!quick) {
    await page.goto("about:blank");
    await broker.stop();
    await watchReplicas(page, visit, check);
    await findReasons(page, check);
  }
} catch (error) {
  failures.push(error.stack, "the broker's last lines:\n" + broker.log.split("\n").slice(-15).join("\n"));
} finally {
  await browser?.close();
  await broker.stop();
}
console.log(failures.length ? failures.join("\n") : "console: all pages passed in all looks");
process.exit(failures.length ? 1 : 0);
