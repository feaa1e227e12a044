package offline

import (
	"bytes"
	"encoding/json"
	"io"
	"slices"
	"unicode/utf8"

	"tidewater/internal/record"
)

// SavedRecord is a line of a SavedFile. Replicas of one record have the same topic, partition,
// offset and epoch.
type SavedRecord struct {
	Topic     string             `json:"topic"`
	Partition int32              `json:"partition"`
	Offset    record.Offset      `json:"offset"`
	Epoch     record.LeaderEpoch `json:"leader_epoch"`
	Timestamp int64              `json:"timestamp_ms"`
	Key       SavedBytes         `json:"key"`
	Value     SavedBytes         `json:"value"`
	Headers   []SavedHeader      `json:"headers,omitempty"`
}

// SavedHeader is a header of a SavedRecord.
type SavedHeader struct {
	Key   SavedBytes `json:"key"`
	Value SavedBytes `json:"value"`
}

func savedRecord(topic string, partition int32, epoch record.LeaderEpoch, r *record.Record) SavedRecord {
	s := SavedRecord{Topic: topic, Partition: partition, Offset: r.Offset, Epoch: epoch, Timestamp: r.Timestamp, Key: r.Key, Value: r.Value}
	for _, h := range r.Headers {
		s.Headers = append(s.Headers, SavedHeader{SavedBytes(h.Key), h.Value})
	}
	return s
}

// SavedBytes are null in JSON if they are nil, a string if they are text, and otherwise
// {"base64": "…"}. Text is UTF-8 without the control characters for which JSON needs six bytes.
type SavedBytes []byte

type binaryBytes struct {
	Base64 []byte `json:"base64"`
}

// MarshalJSON implements json.Marshaler.
func (b SavedBytes) MarshalJSON() ([]byte, error) {
	switch {
	case b == nil:
		return []byte("null"), nil
	case utf8.Valid(b) && !slices.ContainsFunc(b, func(c byte) bool { return c < ' ' && c != '\t' && c != '\n' && c != '\r' }):
		var text bytes.Buffer
		err := writeLine(&text, string(b))
		return text.Bytes(), err
	}
	return json.Marshal(binaryBytes{b})
}

// writeLine writes a value as a line of JSON. It keeps <, > and &, whose escapes take six bytes.
func writeLine(to io.Writer, value any) error {
	e := json.NewEncoder(to)
	e.SetEscapeHTML(false)
	return e.Encode(value)
}

// UnmarshalJSON implements json.Unmarshaler.
func (b *SavedBytes) UnmarshalJSON(text []byte) error {
	if string(text) == "null" {
		*b = nil
		return nil
	}
	var s string
	if json.Unmarshal(text, &s) == nil {
		*b = append(SavedBytes{}, s...)
		return nil
	}
	var binary binaryBytes
	err := json.Unmarshal(text, &binary)
	*b = binary.Base64
	return err
}
