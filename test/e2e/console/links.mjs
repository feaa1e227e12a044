// The console shows a real link to a second broker, with a topic that follows, one that lags, and one that has stopped.
import assert from "node:assert/strict";
import { Broker, password } from "./seed.mjs";

export async function watchLink(page, broker, visit, check) {
  const shows = (where, text) => visit(page, broker.url + where, text);
  await shows("/links", "There is no link");
  await check(page, "links-none");

  const source = new Broker();
  const produce = (topic, n) => source.run(["produce", topic], '{"sku":"TENT-2P"}\n'.repeat(n));
  try {
    await source.start();
    for (const topic of ["shop.carts", "shop.invoices", "shop.returns"]) {
      await source.run(["topic", "create", topic]);
      await produce(topic, 20);
    }
    broker.file("link-keys.yaml", JSON.stringify([{ name: "old", addresses: ["127.0.0.1:*", "localhost:*"], mechanism: "SCRAM-SHA-512", user: "admin", password }]));
    await broker.run(["link", "create", "old", "--source", source.kafka, "--keys", "old", "--topic-prefix", "shop."]);
    await shows("/links", "3 mirroring");
    await shows("/links", "0 s");
    await broker.run(["link", "pause", "old", "shop.invoices"]);
    await produce("shop.invoices", 1234);
    await source.run(["topic", "delete", "shop.returns"]);
    await shows("/links", "1 stopped");
    await check(page, "links");
    await shows("/link?name=old", "1,234");
    const names = () => page.locator("tbody b").allInnerTexts();
    assert.deepEqual(await names(), ["shop.returns", "shop.invoices", "shop.carts"]);
    await check(page, "link");

    await page.getByLabel("Part of a name").fill("carts");
    await page.keyboard.press("Enter");
    await page.waitForURL(/topic=carts/);
    assert.deepEqual(await names(), ["shop.carts"]);
    await page.getByRole("link", { name: "shop.carts" }).click();
    await page.getByText("mirror", { exact: true }).waitFor();
    await page.waitForLoadState();
    await check(page, "mirror-topic");
    await page.getByRole("link", { name: "Link", exact: true }).click();
    await page.waitForURL(/topic=shop\.carts/);

    await page.goto("about:blank"); // a live page would report that the link is gone
    await broker.run(["link", "delete", "old"]);
  } finally {
    await source.stop();
  }
}
