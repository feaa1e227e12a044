package main

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"

	"tidewater/iceberg/maintain"
)

// An operator maintains a table through each of three brokers, of which only one writes it. Log and
// table agree afterwards.
func TestTableIsMaintainedThroughAnyBroker(t *testing.T) {
	t.Parallel()
	bs := newBrokers(t, 3, 3)
	bs.withBucket("bucket", ".9")
	bs.start(0, 1, 2)
	bs.whole(0, 3)
	must(t, "", "topic", "create", "shop.orders", "-p", "1", "-r", "3", "--tiered", bs.kafka(0),
		"-c", "tidewater.iceberg.mode=key_value", "-c", "tidewater.iceberg.compaction=false", "-c", "tidewater.iceberg.target.lag.ms=1000")
	catalog := "--catalog=http://" + bs.keys[0]["catalog-addr"].(string)
	// job repeats a command until its report is as wanted: leaders may still change.
	job := func(broker int, wanted func(maintain.Report) bool, args ...string) {
		t.Helper()
		until(t, fmt.Sprint(args, " through broker ", broker+1), func() error {
			out, bad, err := cli(t, "", slices.Concat([]string{"table"}, args, []string{"-o", "json", bs.admin(broker)})...)
			var r maintain.Report
			if err != nil || json.Unmarshal([]byte(out), &r) != nil || !wanted(r) {
				return fmt.Errorf("%v: %s%s", err, out, bad)
			}
			return nil
		})
	}
	// Each further record adds a small file to the one that the table has, until they are merged.
	bs.fill("shop.orders", 0, 1, 0)
	for broker := range 3 {
		written := broker + 1
		until(t, "the table has the records", func() error {
			out, bad, err := cli(t, "", "sql", "select count(*) as rows from shop.orders", "-o", "json", catalog)
			if err != nil || out != fmt.Sprintf("{\"rows\":%d}\n", written) {
				return fmt.Errorf("%v: %s%s", err, out, bad)
			}
			return nil
		})
		bs.fill("shop.orders", written, written+1, 0)
		job(broker, func(r maintain.Report) bool { return r.Files == 2 }, "optimize", "shop.orders", "--dry-run")
		job(broker, func(r maintain.Report) bool { return !r.Running }, "optimize", "shop.orders")
		job(broker, func(r maintain.Report) bool { return r.Files == 0 }, "optimize", "shop.orders", "--dry-run")
	}
	// Four records and three merges made seven snapshots.
	expire := []string{"expire", "topics.shop_orders", "--keep", "1", "--older-than", "0s"}
	job(1, func(r maintain.Report) bool { return r.Snapshots == 6 }, append(expire, "--dry-run")...)
	job(1, func(maintain.Report) bool { return true }, expire...)
	job(1, func(r maintain.Report) bool { return r.Snapshots == 0 }, append(expire, "--dry-run")...)
	job(2, func(r maintain.Report) bool { return r.Files == 0 }, "clean", "shop.orders", "--now") // all files are young
	until(t, "log and table agree", func() error {
		out, bad, err := cli(t, "", "verify", "shop.orders", bs.kafka(0), catalog)
		if err != nil {
			return fmt.Errorf("%w: %s%s", err, out, bad)
		}
		return nil
	})

	refused(t, []string{"table", "optimize", "missing", bs.admin(0)}, "no topic has the table topics.missing")
	refused(t, []string{"table", "clean", "shop.orders", "--older-than", "5m", bs.admin(0)}, "use an age of 1h or more")
	refused(t, []string{"table", "expire", "shop.orders", "--keep", "0", bs.admin(0)}, "--keep 0: want 1 or more")
}
