// Logs in to the console at Keycloak, in Chromium. The script "oidc" in this directory runs it.
// The console is on localhost and Keycloak on 127.0.0.1, so the browser treats them as two sites.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import { createRequire } from "node:module";
import net from "node:net";
import path from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { Broker } from "./seed.mjs";

const require = createRequire(path.resolve(".console-test/package.json"));
const axe = require("axe-core");
const { chromium } = require("playwright-core");

const patience = 120_000;
const secret = "a secret with +, % and :";
const tokenSeconds = 5;

async function freePort() {
  const server = net.createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address();
  await once(server.close(), "close");
  return port;
}

async function until(what, done, wait = patience) {
  for (const end = Date.now() + wait; !(await done()); await pause(500)) assert(Date.now() < end, `timed out: ${what}`);
}

class Keycloak {
  log = "";

  async start(port) {
    this.url = `http://127.0.0.1:${port}`;
    this.issuer = this.url + "/realms/shop";
    this.child = spawn(path.join(process.env.KEYCLOAK, "bin/kc.sh"), ["start-dev", "--db=dev-mem", "--http-host=127.0.0.1", `--http-port=${port}`], {
      env: { ...process.env, KC_BOOTSTRAP_ADMIN_USERNAME: "root", KC_BOOTSTRAP_ADMIN_PASSWORD: "root", JAVA_OPTS_APPEND: "-XX:TieredStopAtLevel=1" },
      detached: true, // a process group, since the script starts Java as a child
    });
    for (const stream of [this.child.stdout, this.child.stderr]) stream.on("data", (text) => (this.log += text));
    await until("Keycloak starts", () => {
      assert.equal(this.child.exitCode, null, "Keycloak has stopped");
      return this.log.includes("Listening on");
    }, 5 * patience);
  }

  async token(realm, form) {
    const response = await fetch(`${this.url}/realms/${realm}/protocol/openid-connect/token`, { method: "POST", body: new URLSearchParams({ grant_type: "password", ...form }) });
    assert(response.ok, `token: ${response.status}`);
    return (await response.json()).access_token;
  }

  async admin(method, where, body) {
    const token = await this.token("master", { client_id: "admin-cli", username: "root", password: "root" });
    const response = await fetch(`${this.url}/admin/realms${where}`, { method, headers: { authorization: `Bearer ${token}`, "content-type": "application/json" }, body: body && JSON.stringify(body) });
    const text = await response.text();
    assert(response.ok, `${method} ${where}: ${text}`);
    return text && JSON.parse(text);
  }

  // createRealm sets the client up as docs/console.md describes it.
  createRealm(consoleURL) {
    const user = (name, groups, emailVerified = true) => ({
      username: name, firstName: name, lastName: "Test", email: `${name}@shop.example`, emailVerified, enabled: true, groups,
      credentials: [{ type: "password", value: name }],
    });
    return this.admin("POST", "", {
      realm: "shop", enabled: true, accessTokenLifespan: tokenSeconds, revokeRefreshToken: true,
      groups: [{ name: "data-team" }, { name: "contractors" }],
      users: [user("alice", ["data-team"]), user("stranger", []), user("unverified", ["data-team"], false)],
      clients: [{
        clientId: "tidewater", secret, redirectUris: [consoleURL + "/login/oidc/callback"], directAccessGrantsEnabled: true,
        attributes: { "pkce.code.challenge.method": "S256" },
        protocolMappers: [{
          name: "groups", protocol: "openid-connect", protocolMapper: "oidc-group-membership-mapper",
          config: { "claim.name": "groups", "full.path": "false", "id.token.claim": "true", "access.token.claim": "true" },
        }],
      }],
    });
  }

  async stop() {
    if (this.child?.exitCode !== null) return;
    process.kill(-this.child.pid, "SIGKILL");
    await once(this.child, "exit");
  }
}

const failures = [];

// check looks for errors of accessibility and layout on the current page, light, dark and at phone width.
async function check(page, name) {
  await page.evaluate(axe.source);
  for (const [look, colorScheme, width] of [["dark", "dark", 1280], ["phone", "light", 390], ["light", "light", 1280]]) {
    await page.emulateMedia({ colorScheme });
    await page.setViewportSize({ width, height: 760 });
    for (const v of (await page.evaluate(() => axe.run({ preload: false }))).violations) failures.push(`${name}, ${look}: ${v.id}: ${v.nodes[0].html}`);
    if (await page.evaluate(() => document.documentElement.scrollWidth > innerWidth)) failures.push(`${name}, ${look}: the page is wider than the window`);
    if (process.env.ALL_SCREENSHOTS) await page.screenshot({ path: path.join(process.env.ALL_SCREENSHOTS, `${name}-${look}.png`) });
  }
}

async function newPage(browser) {
  const page = await browser.newPage(); // with cookies of its own
  page.setDefaultTimeout(patience);
  page.on("console", (m) => m.text().includes("Content Security Policy") && failures.push(`${page.url()}: ${m.text()}`));
  return page;
}

const shows = (page, text) => page.getByText(text).first().waitFor();
const useProvider = (page) => page.getByRole("link", { name: "Log in with 127.0.0.1" }).click();

async function logIn(page, name) {
  await useProvider(page);
  await page.locator("#username").fill(name);
  await page.locator("#password").fill(name);
  await page.locator("#kc-login").click();
}

async function seed(broker) {
  const run = (line, input) => broker.run(line.split(" "), input);
  for (const topic of ["shop.orders", "shop.cards", "payroll"]) await run(`topic create ${topic}`);
  await run("produce shop.orders", "the first order\n");
  await run("role create analysts");
  await run("role grant analysts --operation read --topic-prefix shop. --group-prefix analysts. --topic _schemas");
  await run("role grant analysts --operation describe --cluster");
  await run("role add-member analysts Group:data-team billing");
  await run("role create outsiders");
  await run("role grant outsiders --deny --operation all --topic shop.cards,_schemas");
  await run("role add-member outsiders Group:contractors");
}

// useAsAlice follows alice from a link to a page, through changes at Keycloak, to the end of her account.
async function useAsAlice(page, url, keycloak, broker) {
  const text = async (where) => (await page.goto(url + where), page.innerText("main"));
  await page.goto(url + "/topics/shop.orders/messages");
  await check(page, "login-provider");
  await logIn(page, "alice");
  await shows(page, "the first order");
  assert.match(await text("/topics"), /shop\.cards/);
  assert.doesNotMatch(await text("/topics"), /payroll/);
  assert.match(await text("/access/roles"), /Group:data-team/);
  await check(page, "roles");

  // Keycloak's access tokens have the same groups at the other interfaces.
  const subjects = async () => {
    const token = await keycloak.token("shop", { client_id: "tidewater", client_secret: secret, username: "alice", password: "alice" });
    return (await fetch(`http://${broker.registry.replace("http://", "")}/subjects`, { headers: { authorization: `Bearer ${token}` } })).status;
  };
  assert.equal(await subjects(), 200);

  // A new group arrives with the next renewal of the token, and its role denies a topic.
  const [alice] = await keycloak.admin("GET", "/shop/users?username=alice");
  const [contractors] = await keycloak.admin("GET", "/shop/groups?search=contractors");
  await keycloak.admin("PUT", `/shop/users/${alice.id}/groups/${contractors.id}`);
  await until("the session has the new group", async () => (await text("/access/account")).includes("Role:outsiders"));
  await check(page, "account");
  assert.match(await text("/topics"), /shop\.orders/);
  assert.doesNotMatch(await text("/topics"), /shop\.cards/);
  assert.equal(await subjects(), 403);

  // After the console's logout, Keycloak still knows her. After its own, it asks for the password.
  const logOut = () => page.getByRole("button", { name: "Log out alice@shop.example" }).click();
  await logOut();
  await useProvider(page);
  await logOut();
  await shows(page, "You have logged out");
  await check(page, "logged-out");
  await page.getByRole("link", { name: "log out of" }).click();
  await page.locator("#kc-logout").click();
  await shows(page, "You are logged out");
  await page.goto(url + "/access/account");
  await logIn(page, "alice");
  await shows(page, "You act as User:alice@shop.example");

  await keycloak.admin("PUT", `/shop/users/${alice.id}`, { ...alice, enabled: false });
  await until("the session of a disabled account ends", async () => (await text("/topics")).includes("Log in with"));
}

const [keycloak, broker] = [new Keycloak(), new Broker()];
let browser;
try {
  if (process.env.ALL_SCREENSHOTS) fs.mkdirSync(process.env.ALL_SCREENSHOTS, { recursive: true });
  await keycloak.start(await freePort());
  const port = await freePort();
  const url = `http://localhost:${port}`;
  await keycloak.createRealm(url);
  await broker.start("--admin-addr", `127.0.0.1:${port}`, "--console-url", url, "--console-oidc-issuer", keycloak.issuer + "/.well-known/openid-configuration",
    "--console-oidc-client-id", "tidewater", "--console-oidc-client-secret-file", broker.file("client-secret", secret + "\n"),
    "--sasl-mechanisms", "SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER", "--sasl-issuer", keycloak.issuer, "--sasl-claim", "email", "--sasl-groups-claim", "groups");
  await seed(broker);
  browser = await chromium.launch({ executablePath: process.env.CHROMIUM, args: ["--disable-gpu"] });
  await useAsAlice(await newPage(browser), url, keycloak, broker);
  for (const [name, refusal] of [["stranger", "have no role or ACL"], ["unverified", "does not accept"]]) {
    const page = await newPage(browser);
    await page.goto(url);
    await logIn(page, name);
    await shows(page, refusal);
    if (name === "stranger") await check(page, "login-refused");
  }
  assert.match(broker.log, /has not verified the email address/);
  assert(!broker.log.includes(secret), "the log has the client secret");
} catch (error) {
  const last = (log) => log.split("\n").slice(-12).join("\n");
  failures.push(error.stack, "the broker's last lines:\n" + last(broker.log), "Keycloak's last lines:\n" + last(keycloak.log));
} finally {
  await browser?.close();
  await Promise.all([broker.stop(), keycloak.stop()]);
}
console.log(failures.length ? failures.join("\n") : "console: all logins at Keycloak passed");
process.exit(failures.length ? 1 : 0);
