package verify

import (
	"context"
	"fmt"
	"slices"

	ice "github.com/apache/iceberg-go"
	"github.com/cespare/xxhash/v2"

	"tidewater/iceberg/snapshot"
	"tidewater/internal/record"
)

// otherColumnsMax limits the rowers that otherColumns keeps.
const otherColumnsMax = 16

// otherColumns checks the rows of a table in mode auto that have a value in a later column of its
// field. That happens while the topic's settings fix the field's type, and these may have changed.
type otherColumns struct {
	cfg *Config
	// rowers are by the names of the columns that they lack. One is nil if the settings need those.
	rowers map[string]*rowHasher
}

// agrees reports whether a row is that of its record in a table without the columns that the row
// leaves null. usual has just judged the record.
func (o *otherColumns) agrees(ctx context.Context, usual *rowHasher, partition int32, rec *record.Record, got row) (bool, error) {
	var unused []string
	usual.columns(inTable, func(name string, _ []byte) {
		if _, used := got.columns[name]; !used {
			unused = append(unused, name)
		}
	})
	if len(unused) == 0 {
		return false, nil
	}
	other := o.without(unused)
	if other == nil {
		return false, nil
	}
	if where, _, err := other.judge(ctx, partition, rec); err != nil || where != inTable {
		return false, err
	}
	same, count := true, 0
	other.columns(inTable, func(name string, c []byte) {
		same, count = same && got.columns[name] == xxhash.Sum64(c), count+1
	})
	return same && count == len(got.columns), nil
}

func (o *otherColumns) without(names []string) *rowHasher {
	key := fmt.Sprintf("%q", names)
	r, known := o.rowers[key]
	if !known {
		if len(o.rowers) >= otherColumnsMax || o.rowers == nil {
			o.rowers = map[string]*rowHasher{}
		}
		fields := slices.DeleteFunc(snapshot.Schema(o.cfg.Table.Metadata).Fields(), func(f ice.NestedField) bool { return slices.Contains(names, f.Name) })
		r, _ = newRowHasherFor(o.cfg, ice.NewSchema(0, fields...))
		o.rowers[key] = r
	}
	return r
}
