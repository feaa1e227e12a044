// Checks a changed schema as a person would.
export async function checkSchema(page, url, check) {
  await page.goto(url + "/schema?subject=payments-value");
  await page.getByRole("link", { name: "Check a schema" }).click();
  const text = page.locator("textarea[name=schema]");
  await text.fill((await text.inputValue()).replace('"long"', '"boolean"'));
  await page.getByRole("button", { name: "Check", exact: true }).click();
  await page.getByText("The schema is not compatible").waitFor();
  await check(page, "schema-check");
}
