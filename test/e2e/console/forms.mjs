// Fills in the forms for users, ACLs, quotas, policies and schemas, and removes what they made.
export async function useForms(page, url, check) {
  const click = (name, within = page) => within.getByRole("button", { name, exact: true }).click();
  async function submit(where, fields, button) {
    await page.goto(url + where);
    for (const [name, value] of Object.entries(fields)) await page.locator(`.form [name="${name}"]`).fill(value);
    await click(button);
    await page.locator(".note.ok").waitFor();
  }
  for (const [name, where, fields, button] of [
    ["user", "/access", { user: "carol", password: "a long password", repeated: "a long password" }, "Save user"],
    ["acl", "/access/acls", { principal: "carol", name: "orders" }, "Add ACL"],
    ["quota", "/access/quotas", { user: "carol", "client-id": "<default>", limit: "1000000" }, "Set quota"],
  ]) {
    await submit(where, fields, button);
    const row = page.getByRole("row", { name: "carol" });
    await row.getByText("Delete…").click();
    await row.getByText("Cancel").waitFor();
    await check(page, name + "-added");
    await Promise.all([page.waitForEvent("load"), click("Delete", row)]);
    await row.waitFor({ state: "detached" });
  }

  await submit("/topics/sessions/policy", { "tidewater.policy.trial.rules": "always: true" }, "Save policy");
  await check(page, "policy");
  await submit("/topics/sessions/policy", { "tidewater.policy.trial.rules": "" }, "Save policy");

  await submit("/schema/new", { subject: "notes-value", schema: '"string"' }, "Register");
  await page.getByRole("link", { name: "New version" }).click();
  await page.waitForURL("**/schema/new?subject=*");
  await check(page, "schema-new");
  await submit("/schema?subject=notes-value", {}, "Save level");
  await submit("/schema?subject=notes-value", { confirm: "notes-value" }, "Delete subject");
}
