// Looks at a table that stopped before its first row, and runs queries while it is the chosen one.
import assert from "node:assert/strict";

export async function useStoppedTable(page, broker, visit, check) {
  await broker.run(["topic", "create", "stopped", "--table", "-c", "tidewater.iceberg.partition.spec=day(absent.time)"]);
  await broker.run(["produce", "stopped"], '{"n": 1}\n');
  await visit(page, broker.url + "/topics/stopped/table", "is not written");
  await check(page, "table-stopped");
  for (const [sql, want] of [
    ["SELECT 6 * 7", />42</],
    ["SHOW TABLES", /<td>sensors</],
    ["DESCRIBE orders", /<td>BIGINT</],
    ["FROM orders JOIN sensors", /A join needs DuckDB/],
    ["FROM stopped", /is not written, and has no rows yet/],
    ["SELECT count(*) AS n FROM orders AT (TIMESTAMP => now())", /Download CSV/],
  ]) {
    const html = await (await page.request.get(broker.url + "/sql", { params: { topic: "stopped", sql } })).text();
    assert.match(html, want);
    assert.doesNotMatch(html, /of 0 files|may lack newer records/);
    const csv = html.match(/href="([^"]+)">Download CSV/)?.[1].replaceAll("&amp;", "&").replaceAll("&#43;", "+");
    if (sql.includes(" AT ")) assert.doesNotMatch(csv, /snapshot=/);
    if (csv) assert.equal((await page.request.get(new URL(csv, broker.url + "/sql").href)).status(), 200, csv);
  }
}
