package mode

import (
	"runtime"
	"testing"
	"weak"
)

func TestKeysAreEqualExactlyIfTheirValuesAre(t *testing.T) {
	const named = "\x00\x00\x00\x00\x01"
	keyOf, seen := Debezium{}.Keys(), map[string]string{}
	for _, equal := range [][]string{
		{`{"a":7,"b":"é","c":true}`, ` { "x": 7.0, "y": "\u00e9", "z": true }`, named + "\x0e\x04é\x01", named + `{"a":7,"b":"é","c":true}`},
		{`{"a":25}`}, {"2"}, {`{"a":null}`}, {`{"a":0}`}, {`{"a":0.5}`}, {`{"a":"null"}`}, {"{}"}, {""}, {`{"a":`}, {`{"a":25}x`},
		{`{"a":"x","b":""}`}, {`{"a":"","b":"x"}`}, {`{"a":-62,"b":-63}`, named + "{}"},
		{`{"a":18446744073709551614}`}, {`{"a":18446744073709551615}`}, {`{"a":1}`}, {`{"a":1.00000000000000000000000001}`},
	} {
		want := string(keyOf([]byte(equal[0])))
		if other, taken := seen[want]; taken {
			t.Errorf("%q equals %q", equal[0], other)
		}
		seen[want] = equal[0]
		for _, key := range equal {
			if string(keyOf([]byte(key))) != want {
				t.Errorf("%q differs from %q", key, equal[0])
			}
		}
	}
}

func TestKeysKeepNoBatchAndNoLongKey(t *testing.T) {
	for _, size := range []int{10, 1 << 20} {
		keyOf, batch := Debezium{}.Keys(), make([]byte, 1<<20)
		input, result := weak.Make(&batch[0]), weak.Make(&keyOf(batch[:size])[0])
		runtime.GC()
		if input.Value() != nil || size > keyBufferBytesMax && result.Value() != nil {
			t.Errorf("a key of %d bytes leaves its batch or its copy in memory", size)
		}
		keyOf(nil)
	}
}
