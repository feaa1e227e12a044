package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"testing"
)

// prints repeats a command until it succeeds, and its output matches a pattern.
func prints(t *testing.T, pattern string, args ...string) {
	t.Helper()
	until(t, fmt.Sprint(args, " prints ", pattern), func() error {
		out, bad, err := cli(t, "", args...)
		if err != nil || !regexp.MustCompile(pattern).MatchString(out+bad) {
			return fmt.Errorf("%v: %s%s", err, out, bad)
		}
		return nil
	})
}

// A topic gets a table and a schema later. The table outlives the topic until a user drops it.
func TestTableIsCorrectedAndDropped(t *testing.T) {
	t.Parallel()
	bs := newBrokers(t, 1, 1)
	bs.withBucket("bucket", ".9")
	bs.start(0)
	bs.whole(0, 1)
	kafka, catalog := bs.kafka(0), "--catalog=http://"+bs.keys[0]["catalog-addr"].(string)
	schema := filepath.Join(t.TempDir(), "schema.json")
	if err := os.WriteFile(schema, []byte(`{"properties": {"at": {"format": "epoch-millis"}}}`), 0o600); err != nil {
		t.Fatal(err)
	}
	must(t, "", "topic", "create", "shop.orders", "-p", "1", "--tiered=false", "-c", "retention.ms=86400000", kafka)
	must(t, "{\"at\": 1772700000000}\nno JSON\n", "produce", "shop.orders", kafka)
	for _, unused := range []string{"--json-schema=" + schema, "--set=tidewater.iceberg.key.fields=true"} {
		refused(t, []string{"topic", "alter", "shop.orders", "--tiered", "--set=tidewater.iceberg.mode=key_value", unused, kafka}, "has no effect")
	}
	must(t, "", "topic", "alter", "shop.orders", "--table", kafka)
	prints(t, `at +long`, "table", "describe", "shop.orders", catalog)
	prints(t, "", "topic", "alter", "shop.orders", "--json-schema", schema, "--set=tidewater.iceberg.partition.spec=day(at)", kafka)
	prints(t, `retention.ms +86400000`, "topic", "describe", "shop.orders", kafka)
	prints(t, `iceberg.mode +auto`, "topic", "describe", "shop.orders", kafka)
	prints(t, `rebuilt table topics.shop_orders`, "table", "rebuild", "shop.orders", bs.admin(0))
	prints(t, `(?s)\nat +timestamptz.*day\(at\)`, "table", "describe", "shop.orders", catalog)
	prints(t, "", "verify", "shop.orders", kafka, catalog)
	old := regexp.MustCompile(`shop_orders__before_rebuild_\w{8}`).FindString(must(t, "", "table", "list", catalog))
	prints(t, `rebuilt table`, "table", "rebuild", "shop.orders", bs.admin(0))
	stays := regexp.MustCompile(`detached table (\S+) stays`).FindStringSubmatch(must(t, "", "table", "drop", old, "--confirm", catalog))
	if stays == nil {
		t.Fatal("the drop does not name the other copy of the rows")
	}
	must(t, "", "table", "drop", stays[1], "--confirm", catalog)
	must(t, "", "topic", "trim", "shop.orders", "--partition=0", "--before=1", kafka)
	refused(t, []string{"table", "rebuild", "shop.orders", bs.admin(0)}, "rows would be lost", "--accept-losses")

	refused(t, []string{"table", "drop", "shop.orders", "--confirm", catalog}, "topic shop.orders writes")
	prints(t, "table topics.shop_orders stays", "topic", "delete", "shop.orders", kafka)
	prints(t, `topics.shop_orders +shop.orders +its topic was deleted`, "table", "list", catalog)
	refused(t, []string{"table", "drop", "shop.orders", catalog}, "topics.shop_orders and topics.shop_orders__dlq", "--confirm")
	must(t, "", "table", "drop", "shop.orders", "--confirm", catalog)
	prints(t, `^$`, "table", "list", "-o", "json", catalog)
}
