package history_test

import (
	"bytes"
	"slices"
	"testing"

	"tidewater/bench/history"
	"tidewater/internal/logio"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
	"tidewater/tiering/remote"
)

// The broker's reader finds every record of a history with pages, and Check rejects batches that
// are damaged, missing or of another partition.
func TestHistoryIsReadableAndChecked(t *testing.T) {
	topic := history.Topic{Bucket: t.TempDir(), Name: "past", Shape: history.Shape{Partitions: 1, Segments: 600, Batches: 2, Records: 3, ValueBytes: 20}}
	if err := topic.Write(t.Context(), 0); err != nil {
		t.Fatal(err)
	}
	cache, err := remote.OpenCache(remote.CacheConfig{})
	if err != nil {
		t.Fatal(err)
	}
	p := remote.New(remote.Config{Store: objstore.OpenDir(topic.Bucket), Cache: cache,
		Dir: manifest.Dir{Layout: manifest.Layout{Incarnation: 1}, Topic: topic.Name}})
	res, err := p.Read(t.Context(), logio.ReadRequest{BytesMax: 1 << 20})
	if err != nil || len(p.Manifest().Pages) != 1 {
		t.Fatalf("manifest %+v: %v", p.Manifest(), err)
	}
	log := slices.Concat(res.Batches...)
	if end, err := history.Check(log, 0, 0); err != nil || end != topic.End() {
		t.Fatalf("the log ends at %d: %v", end, err)
	}
	damaged := bytes.Clone(log)
	damaged[len(damaged)-2] ^= 1
	for name, c := range map[string]struct {
		log       []byte
		partition int32
		at        record.Offset
	}{"damaged": {damaged, 0, 0}, "a gap": {slices.Concat(res.Batches[0], res.Batches[2]), 0, 0},
		"another partition": {log, 1, 0}, "another offset": {log, 0, 3}} {
		if _, err := history.Check(c.log, c.partition, c.at); err == nil {
			t.Errorf("%s: no error", name)
		}
	}
}
