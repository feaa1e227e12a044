//go:build stores

package storetest

import (
	"fmt"
	"testing"
)

// A running broker moves to another bucket, and the old one is deleted. PyIceberg and DuckDB read
// the table there, and its snapshots from before the move.
func TestEnginesReadAMovedTable(t *testing.T) {
	c := &cluster{t: t, url: bucket(t, "before"), key: rootKey}
	c.start(t.TempDir())
	do(t, "tidewater", "topic", "create", "orders", "--tiered", "-p", "1", "-b", c.kafka,
		"-c", "tidewater.iceberg.mode=key_value", "-c", "tidewater.iceberg.target.lag.ms=100")
	c.produce(10)
	c.produce(10)
	access, secret := keys(c.url, c.key)
	do(t, "tidewater", "bucket", "move", "--bucket", c.url, "--bucket-access-key", access, "--bucket-secret-key", secret, "--to", bucket(t, "after"))
	c.produce(10)
	do(t, "tidewater", "verify", "orders", "-b", c.kafka, "--catalog", "http://"+c.catalog)
	do(t, "mc", "rb", "--force", "m/before")
	do(t, "python", "rows.py", "http://"+c.catalog, "topics.orders", fmt.Sprint(c.n), "10", "20")
}
