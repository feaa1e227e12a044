// Writes, tests, deploys, pauses and deletes a transform as a person would.
export async function useTransform(page, url, check) {
  const shows = (text) => page.getByText(text).first().waitFor();
  const click = (name) => page.getByRole("button", { name, exact: true }).click();
  await page.goto(url + "/transform/edit");
  await page.getByLabel("Script").fill('function transform(r) { return {key: r.key, value: "seen at " + r.offset} }');
  await page.locator(".show-line-numbers .token.string", { hasText: "seen at" }).waitFor();
  await page.getByLabel("Name", { exact: true }).fill("stamp");
  await page.getByLabel("Input topic").fill("sensors");
  await page.getByLabel("Output topics").fill("stamped");
  await click("Test");
  await page.getByRole("cell", { name: "seen at" }).first().waitFor();
  await check(page, "transform-editor");

  await click("Deploy");
  await shows("The transform is running");
  await check(page, "transform");
  await click("Pause");
  await shows("The transform is paused");
  await page.goto(url + "/transforms");
  await check(page, "transforms");

  await page.getByRole("link", { name: "stamp", exact: true }).click();
  await page.getByLabel("type its name").fill("stamp");
  await click("Delete");
  await shows("There is no transform");
}
