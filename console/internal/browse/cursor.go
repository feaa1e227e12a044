package browse

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"math"
)

// Cursor has an offset for each partition, by its number, or Unknown. A forward read continues at
// that offset, and a backward read below it.
type Cursor []int64

// Unknown is the offset of a partition that has not been read.
const Unknown = -1

func (c Cursor) at(partition int32) int64 {
	if int(partition) < len(c) {
		return c[partition]
	}
	return Unknown
}

// String returns the cursor in a short form for a URL.
func (c Cursor) String() string {
	var b []byte
	for _, offset := range c {
		b = binary.AppendUvarint(b, uint64(offset+1))
	}
	return base64.RawURLEncoding.EncodeToString(b)
}

var errCursor = errors.New("the position in this address is damaged; start again from the newest or oldest message")

// ParseCursor parses the result of String.
func ParseCursor(s string) (Cursor, error) {
	b, err := base64.RawURLEncoding.DecodeString(s)
	if err != nil {
		return nil, errCursor
	}
	var c Cursor
	for len(b) > 0 {
		v, n := binary.Uvarint(b)
		if n <= 0 || v > math.MaxInt64 {
			return nil, errCursor
		}
		c, b = append(c, int64(v)-1), b[n:]
	}
	return c, nil
}
