package format

import (
	"encoding/hex"
	"errors"
	"strings"
	"testing"

	"tidewater/internal/testalloc"
	"tidewater/schema/serde"
)

const (
	orderType = `{"type":"record","name":"Order","fields":[{"name":"id","type":["double","long"]},
		{"name":"at","type":{"type":"long","logicalType":"timestamp-millis"}},{"name":"day","type":{"type":"int","logicalType":"date"}},
		{"name":"opens","type":{"type":"long","logicalType":"time-micros"}},
		{"name":"price","type":["null",{"type":"bytes","logicalType":"decimal","precision":5,"scale":2}]},{"name":"raw","type":"bytes"},
		{"name":"note","type":["null","string"],"default":null},{"name":"count","type":"long","default":9007199254740993}]}`
	order = `{"id":1234567890123456789,"at":"2026-03-05T11:15:00.25+01:00","day":"1969-12-31","opens":"09:30:00","price":-45.5,"raw":"AP8="}`
	// Python's fastavro has written these bytes.
	orderHex = "02aa84ccde8fbd88a222b4e6f2d797670180d8d4e7fe010204ee3a0400ff008280808080808020"
)

func TestReadableAvroAgreesWithFastavro(t *testing.T) {
	root := avroType(t, orderType)
	encode := func(text string) ([]byte, error) {
		w := avroWriter{notation: readable}
		err := w.value(root, JSON(text))
		return w.out, err
	}
	payload, _ := hex.DecodeString(orderHex)
	printed, _ := serde.AppendAvroJSON(nil, root, payload, serde.Readable, valueBytesMax)
	for _, text := range []string{order, string(printed), strings.Replace(order, "T11:15:00.25+01:00", " 10:15:00.25+00", 1),
		strings.Replace(order, "-45.5", `{"bytes":"-45.50"}`, 1)} {
		if got, err := encode(text); err != nil || hex.EncodeToString(got) != orderHex {
			t.Errorf("%s gives %x, %v", text, got, err)
		}
	}
	for wrong, right := range map[string]string{
		"-45.555": "-45.5", "4500": "-45.5", "1e-999999": "-45.5", "00.2501+": "00.25+", `.25"`: `.25+01:00"`, "12-32": "12-31",
		`"ÿ"`: `"AP8="`, `"row"`: `"raw"`,
	} {
		if _, err := encode(strings.Replace(order, right, wrong, 1)); err == nil {
			t.Errorf("%s is accepted in place of %s", wrong, right)
		}
	}
}

func TestReadableAvroLimitsItsWork(t *testing.T) {
	for schema, text := range map[string]string{
		`{"type":"record","name":"A","fields":[{"name":"a","type":"A","default":{}}]}`: `{}`,
		`{"type":"record","name":"A","fields":[{"name":"a","type":["A",
			{"type":"record","name":"B","fields":[{"name":"a","type":["A","B"]}]}]}]}`: strings.Repeat(`{"a":`, 60) + "1" + strings.Repeat("}", 60),
	} {
		w := avroWriter{notation: readable}
		if err := w.value(avroType(t, schema), JSON(text)); !errors.Is(err, errWork) {
			t.Errorf("%s: %.200v", schema, err)
		}
	}
}

// Each level of a value keeps the text of its error, and each union keeps such a chain.
func TestErrorOfADeepValueIsShort(t *testing.T) {
	nest := func(open, inner string) string { return strings.Repeat(open, 90) + inner + strings.Repeat("}", 90) }
	w := avroWriter{notation: readable}
	err := w.value(avroType(t, nest(`{"type":"map","values":`, `"int"`)), JSON(nest(`{"`+strings.Repeat("\x7f", 200)+`":`, "true")))
	kept := 0
	for ; err != nil; err = errors.Unwrap(err) {
		kept += len(err.Error())
	}
	if kept == 0 || kept > 8<<10 {
		t.Errorf("the error keeps %d bytes", kept)
	}
}

// Whatever is accepted can be read again.
func FuzzReadableAvro(f *testing.F) {
	root := avroType(f, orderType)
	f.Add([]byte(order))
	f.Fuzz(testalloc.Bounded(func(t *testing.T, text []byte) {
		w := avroWriter{notation: readable}
		if j, err := ParseJSON(text); err == nil && withinLimits(j) && w.value(root, j) == nil {
			if _, err := fromAvro(root, w.out, 1<<30); err != nil {
				t.Error(err)
			}
		}
	}))
}
