package offline

import (
	"bytes"
	"encoding/json"
	"testing"
)

// A failback has a line in memory several times, and a value can take a sixteenth of the memory.
func TestSavedBytesAtMostDouble(t *testing.T) {
	values := []SavedBytes{bytes.Repeat([]byte("\u2028"), 1000)}
	for c := range 256 {
		values = append(values, bytes.Repeat([]byte{byte(c)}, 1000))
	}
	for _, value := range values {
		var line bytes.Buffer
		var got SavedRecord
		if err := writeLine(&line, SavedRecord{Value: value}); err != nil || line.Len() > 2*len(value)+200 || bytes.Count(line.Bytes(), []byte("\n")) != 1 {
			t.Errorf("%.3q…: %d bytes become %d: %v", value, len(value), line.Len(), err)
		}
		if err := json.Unmarshal(line.Bytes(), &got); err != nil || !bytes.Equal(got.Value, value) {
			t.Errorf("%.3q… is read as %.3q…: %v", value, got.Value, err)
		}
	}
}
