package scan_test

import (
	"bytes"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	ice "github.com/apache/iceberg-go"

	"tidewater/catalog/tablefs"
	"tidewater/iceberg/scan"
	"tidewater/internal/objstore"
	"tidewater/internal/tablefile"
)

func (e *engineTable) readAll(table *scan.Table) error {
	parts, err := table.Parts(e.t.Context())
	for i := 0; err == nil && i < len(parts); i++ {
		err = table.ReadPart(e.t.Context(), parts[i], nil, func(arrow.RecordBatch) error { return nil })
	}
	return err
}

// A refusal stops a table with a remedy, and readers get its last state at once. After any other
// error, their loads fail for a minute.
func TestDamagedFilesAreRefused(t *testing.T) {
	e := newEngineTable(t)
	e.origins()
	table := e.open()
	manifests, err := tablefs.ReadList(e.FS.IO(t.Context()), table.Metadata.CurrentSnapshot())
	e.must(err)
	for location, texts := range map[string][]string{
		table.Metadata.CurrentSnapshot().ManifestList: {"manifest_file", "manifest_length"},
		manifests[0].FilePath():                       {"record_count", "status"},
		"s3://lake/tables/data/00001.parquet":         nil,
	} {
		good, err := e.FS.Read(t.Context(), location)
		e.must(err)
		key, err := e.FS.Key(location)
		e.must(err)
		// Names in the schema of an Avro file change, and each byte of a Parquet file.
		var damaged [][]byte
		for _, text := range texts {
			damaged = append(damaged, bytes.ReplaceAll(good, []byte(text), []byte("^"+text[1:])), bytes.ReplaceAll(good, []byte(text), []byte("x"+text[1:])))
		}
		for at := 0; texts == nil && at < len(good); at++ {
			damaged = append(damaged, bytes.Clone(good))
			damaged[at][at] ^= 2
		}
		refusals := 0
		for i, body := range damaged {
			e.must(e.store.Put(t.Context(), key, body))
			if err := e.readAll(table); errors.Is(err, tablefile.ErrRefused) {
				refusals++
			} else if err != nil {
				t.Errorf("%s, damage %d: %v", location, i, err)
			}
		}
		if refusals == 0 {
			t.Errorf("no damage of %s was refused", location)
		}
		e.must(e.store.Put(t.Context(), key, good))
	}
}

func TestDeleteOfAnotherTypeIsRefused(t *testing.T) {
	e := newEngineTable(t)
	e.flights()
	e.setColumns(carrier, number, field(7, "code", ice.FixedTypeOf(0)))
	e.deleteEqual(`[{"code": "YQ=="}]`, []int{7}, field(7, "code", ice.FixedTypeOf(1)))
	if err := e.readAll(e.open()); !errors.Is(err, tablefile.ErrRefused) {
		t.Errorf("got %v", err)
	}
}

// An operator can skip a refused file, so an outage at any request must not look like a refusal.
func TestOutageIsNoRefusal(t *testing.T) {
	e := newEngineTable(t)
	e.flights()
	e.deleteEqual(`[{"carrier": "UA"}]`, []int{2}, carrier)
	table := e.open()
	for working := range 100 {
		var requests atomic.Int64
		e.store.Rule = func(objstore.Call) (effect objstore.Effect) {
			if requests.Add(1) > int64(working) {
				effect.Err = objstore.ErrUnavailable
			}
			return effect
		}
		err := e.readAll(table)
		if err == nil && working > 0 {
			return
		} else if !errors.Is(err, objstore.ErrUnavailable) || errors.Is(err, tablefile.ErrRefused) {
			t.Fatalf("after %d requests: %v", working, err)
		}
	}
	t.Error("the read never succeeded")
}
