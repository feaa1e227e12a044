package main

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/demo/flights"
)

// planesTopic has the flights with the plane as the key, so its table has each plane's last flight.
const planesTopic = "planes"

// changingRows shows a table with one row per key, whose columns come from the values.
func changingRows(ctx context.Context, d *demo) error {
	all, err := flights.Sample()
	if err != nil {
		return err
	}
	if _, err := d.cli(ctx, "topic", "create", planesTopic, "--table", "-c", "tidewater.iceberg.upsert=key", "-b", d.ports.kafka); err != nil {
		return err
	}
	say("topic %s: --table -c tidewater.iceberg.upsert=key, and no schema", planesTopic)
	k, err := d.client(kgo.DefaultProduceTopic(planesTopic))
	if err != nil {
		return err
	}
	defer k.Close()
	const plane = "N14228"
	planes := map[string]bool{}
	for _, half := range [][]flights.Flight{all[:len(all)/2], all[len(all)/2:]} {
		var records []*kgo.Record
		for _, f := range half {
			if key := tailNumber(f.Value); key != "" {
				records, planes[key] = append(records, &kgo.Record{Key: []byte(key), Value: f.Value}), true
			}
		}
		if err := k.ProduceSync(ctx, records...).FirstErr(); err != nil {
			return err
		}
		if err := d.wantPlanes(ctx, len(planes)); err != nil {
			return err
		}
		last, err := d.ask(ctx, "sql", fmt.Sprintf("select day, dest from %s where tailnum = '%s'", planesTopic, plane))
		if err != nil {
			return err
		}
		say("%d more flights: %d rows, one for each plane; %s last flew to %v on January %v", len(records), len(planes), plane, last[0]["dest"], last[0]["day"])
	}
	if err := k.ProduceSync(ctx, &kgo.Record{Key: []byte(plane)}).FirstErr(); err != nil {
		return err
	}
	if err := d.wantPlanes(ctx, len(planes)-1); err != nil {
		return err
	}
	say("a tombstone for %s: %d rows", plane, len(planes)-1)
	return nil
}

// tailNumber returns the plane of a flight, or "" if it has none.
func tailNumber(flight []byte) string {
	var f struct{ Tailnum string }
	_ = json.Unmarshal(flight, &f) // the sample is valid JSON
	return f.Tailnum
}

// wantPlanes returns an error unless the table of planes has that many rows.
func (d *demo) wantPlanes(ctx context.Context, want int) error {
	got, err := d.ask(ctx, "sql", "select count(*) as rows from "+planesTopic)
	if err == nil && got[0]["rows"] != float64(want) {
		err = fmt.Errorf("table %s has %v rows for %d planes", planesTopic, got[0]["rows"], want)
	}
	return err
}
