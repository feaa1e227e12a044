// Uses the pages for messages as a person would: search, open, copy, download, follow and produce.
import assert from "node:assert/strict";
import fs from "node:fs";

export async function useMessages(page, url, check) {
  const shows = (text) => page.getByText(text).first().waitFor();
  const click = (name) => page.getByRole("button", { name, exact: true }).first().click();
  const list = url + "/topics/orders/messages";
  const search = async (filter) => {
    await page.goto(list);
    await page.getByLabel("Filter", { exact: true }).fill(filter);
    await click("Search");
    await page.waitForURL("**?filter=*");
  };

  await search("value.total > 200 && value.country === 'NO'");
  await page.getByRole("link", { name: "Older messages" }).waitFor();
  await page.locator(".message .value").nth(1).click();
  await shows("Copy value");
  await check(page, "messages");
  assert.ok(await page.getByLabel("Filter", { exact: true }).evaluate((e) => e.scrollWidth <= e.clientWidth), "the filter is cut off");
  await page.context().grantPermissions(["clipboard-read", "clipboard-write"]);
  await click("Copy value");
  await shows("Copied");
  assert.equal(JSON.parse(await page.evaluate(() => navigator.clipboard.readText())).country, "NO");
  const [download] = await Promise.all([page.waitForEvent("download"), page.getByRole("link", { name: "Download JSON" }).click()]);
  assert.ok(JSON.parse(fs.readFileSync(await download.path())).value.total > 200);

  await page.getByLabel("Columns", { exact: true }).fill("country, sku, total");
  await click("Search");
  await page.waitForURL(/columns=/);
  assert.equal(await page.locator("td.chosen").first().innerText(), '"NO"');
  await check(page, "messages-columns");

  // This filter is so slow that the search takes many requests.
  await search("for (const end = Date.now() + 20; Date.now() < end;); return false");
  const first = await page.innerText("#summary");
  await page.waitForFunction((text) => document.querySelector("#summary").textContent !== text, first);
  await click("Stop");
  await page.getByRole("button", { name: "Resume" }).waitFor();

  // One tab follows while another one produces.
  await page.goto(url + "/topics/sessions/messages?text=%3Cb%3E&follow=1");
  await shows("Waiting for messages");
  const [other] = await Promise.all([page.waitForEvent("popup"), page.evaluate(() => void open("messages/new"))]);
  await other.getByLabel("Key", { exact: true }).fill("from the form");
  await other.locator("textarea[name=value]").fill('{"note": "<b>bold</b>"}');
  await other.getByLabel("Headers").fill("trace-id: 7f3a");
  await other.getByRole("button", { name: "Produce" }).click();
  await other.getByText("The message was produced").waitFor();
  await other.close();
  await page.locator(".message", { hasText: "<b>bold</b>" }).locator("a").click();
  await shows("trace-id: 7f3a");
  await check(page, "message");
  await page.getByRole("link", { name: "Produce again" }).click();
  await shows("Produce a message");
  await shows("sessions-value");
  await check(page, "produce");
}
