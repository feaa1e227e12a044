package tablefile

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"
)

// The name of a struct counts for each field inside it, wherever it stands in the struct.
func TestFullNamesOfFieldsAreMeasured(t *testing.T) {
	name := `"NAM\u0045":"` + strings.Repeat("n", 100_000) + `"`
	inside := `"type":{"type":"struct","fields":[{}` + strings.Repeat(`,{"name":"f\"}"}`, 2000) + `]}`
	for _, field := range []string{name + "," + inside, inside + "," + name} {
		text := []byte(`{"schemas":[{"fields":[{` + field + `}]}]}`)
		if size := Measure(text); size.Weight < 200e6 || size.Depth != 8 || size.CheckWritten() == nil {
			t.Errorf("measured %+v", size)
		}
		if _, err := Metadata(text); !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "full names") {
			t.Errorf("decode: %v", err)
		}
	}
	if size := Measure([]byte(`{"schemas":[{"fields":[{` + name + `},{` + inside + `}]}]}`)); size.Weight > 200_000 {
		t.Errorf("a long name next to a struct weighs %d", size.Weight)
	}
}

func TestLargeAndDeepMetadataAreRefused(t *testing.T) {
	text := strings.Repeat("[", 2000) + `"` + strings.Repeat("x", 1<<20) + `"` + strings.Repeat("]", 2000)
	if _, err := Metadata([]byte(text)); !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "2000 levels") {
		t.Errorf("decode: %v", err)
	}
}

func TestLongPartitionSpecIsRefused(t *testing.T) {
	for key, refused := range map[string]bool{"transform": true, "TRANſFORM": true, `tr\u0061nsform`: true, "name": false} {
		text := `{"fields":[{}` + strings.Repeat(`,{"`+key+`" :"transform"}`, 3000) + `]}`
		if err := Measure([]byte(text)).CheckRead(); (err != nil) != refused {
			t.Errorf("%s: %v", key, err)
		}
	}
}

func TestIndexesOfOneSchemaAreCounted(t *testing.T) {
	for nameBytes, want := range map[int]int64{10: 0, 1100: 2} {
		schema := `{"fields":[{"name":"` + strings.Repeat("n", nameBytes) + `","type":{"fields":[{}` + strings.Repeat(",{}", 1000) + `]}}]}`
		size := Measure([]byte(`{"schemas":[` + schema + strings.Repeat(","+schema, 50) + `]}`))
		if got := (size.Counted(0) - size.Weight) / 1e6; got != want {
			t.Errorf("a name of %d bytes adds %d MB, want %d", nameBytes, got, want)
		}
	}
}

func TestObjectsInDefaultsAreHeavy(t *testing.T) {
	for key, heavy := range map[string]bool{"write-default": true, "Initial-Default": true, `write\u002ddefault`: true, "fields": false} {
		text := `{"write-default":1,"` + key + `":[0` + strings.Repeat(`,{"":{"":0}}`, 500) + `]}`
		if weight := Measure([]byte(text)).Weight; (weight > 500_000) != heavy {
			t.Errorf("1,000 objects in %s weigh %d", key, weight)
		}
	}
}

func TestCopiesOfOneDeepSchemaAreCounted(t *testing.T) {
	for depth, want := range map[int]int64{7: 0, 48: 10} {
		schema := strings.Repeat("[", depth) + `"` + strings.Repeat("x", 1<<20) + `"` + strings.Repeat("]", depth)
		if got := Measure([]byte("["+schema+","+schema+"]")).Counted(0) >> 20; got != want {
			t.Errorf("%d levels add %d MiB, want %d", depth, got, want)
		}
	}
}

func TestEntriesOfMapsAreHeavy(t *testing.T) {
	for text, least := range map[string]int64{`{"a":""` + strings.Repeat(`,"a":""`, 1000) + `}`: 50_000, `{"properties":{"":""}}`: 300} {
		if weight := Measure([]byte(text)).Weight; weight < least {
			t.Errorf("%.30s weighs %d", text, weight)
		}
	}
}

func TestInvalidBytesInNamesCountAsDecoded(t *testing.T) {
	text := `[{"name":"` + strings.Repeat("\xff", 1000) + `","fields":[{}` + strings.Repeat(",{}", 999) + `]}]`
	if names := Measure([]byte(text)).Names; names < 3e6 {
		t.Errorf("the full names weigh %d", names)
	}
}

// Whatever encoding/json decodes must be measured to its end.
func TestDeepestJSONHidesNothing(t *testing.T) {
	for n := jsonDepthMax - 2; n <= jsonDepthMax+1; n++ {
		text := []byte(`{"x":` + strings.Repeat("[", n) + strings.Repeat("]", n) + `,"blobs":[` + strings.Repeat("0,", 100_000) + `0]}`)
		if json.Valid(text) && Measure(text).Values < 100_000 {
			t.Errorf("a depth of %d hides the values after it", n+1)
		}
	}
}
