package translate

import (
	"strings"
	"testing"

	ice "github.com/apache/iceberg-go"

	"tidewater/iceberg/columns"
	"tidewater/internal/record"
)

// PyArrow refuses such a file: "Column 3 named kafka_key expected length 2 but got length 1".
func TestColumnThatLacksAValueIsNotWritten(t *testing.T) {
	for name, required := range map[string]bool{"[kafka_key] has 0 rows": true, "[kafka_key] has 0 values": false} {
		fields := columns.TableSchema(columns.KeyValue()).Fields()
		fields[3].Required = required
		w, err := newWriter(&Config{}, Target{Schema: ice.NewSchema(0, fields...)}, columns.KeyValue())
		if err != nil {
			t.Fatal(err)
		}
		w.rows.AppendKeyValue(0, &record.Record{})
		if !required {
			w.rows.Leaves()[3].Def[0]++ // as for a missing field that is required in its struct
		}
		if err := newDataFile("f", w.parquet, nil, len(w.rows.Leaves())).write(w.rows); err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("%s: the writer returns %v", name, err)
		}
	}
}
