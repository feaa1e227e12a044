package generator

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"strconv"
	"time"
)

// The kinds of values of a latency run.
const (
	// Random is 1 KiB of random bytes that never repeat. Values that are cut from Payload repeat
	// every 4 MiB, so a table would compress them.
	Random = "random"
	// JSON is a flight as a JSON object of about 300 bytes.
	JSON = "json"
	// Avro is a flight in Avro, after a zero byte and the id of its schema. Spec.Rate counts each
	// flight with its size in JSON, so both kinds send the same number of records per second.
	Avro = "avro"
)

const (
	// jsonPrefix starts each JSON value. The record's number follows.
	jsonPrefix = `{"` + numberColumn + `":`
	// avroPrefixBytes is the zero byte and the schema id.
	avroPrefixBytes = 5
)

// values creates the values of a latency run. Each value contains the number of its record.
type values struct {
	// nominalBytes converts Spec.Rate to records per second.
	nominalBytes float64
	// encode returns the value of record n. It is for one goroutine.
	encode func(n int64) []byte
	// number returns the n of a value, or -1 if the value has none.
	number func(value []byte) int64
}

func (s Spec) values() (values, error) {
	switch s.Values {
	case "":
		payload := Payload()
		return byteValues(func(v []byte, n int64) { copy(v, payload[n*RecordBytes%payloadBytes:]) }), nil
	case Random:
		// The seed differs between runs, because several runs can write to one topic.
		var seed [32]byte
		binary.BigEndian.PutUint64(seed[:], uint64(time.Now().UnixNano()))
		source := rand.NewChaCha8(seed)
		return byteValues(func(v []byte, _ int64) { _, _ = source.Read(v) }), nil // never fails
	case JSON:
		return jsonValues()
	case Avro:
		return avroValues(s.SchemaID)
	}
	return values{}, fmt.Errorf("values %q: want %s, %s or %s", s.Values, Random, JSON, Avro)
}

// byteValues returns values of RecordBytes whose first eight bytes are the number.
func byteValues(fill func(v []byte, n int64)) values {
	return values{
		nominalBytes: RecordBytes,
		encode: func(n int64) []byte {
			v := make([]byte, RecordBytes)
			fill(v, n)
			binary.BigEndian.PutUint64(v, uint64(n))
			return v
		},
		number: func(v []byte) int64 {
			if len(v) != RecordBytes {
				return -1
			}
			return int64(binary.BigEndian.Uint64(v))
		},
	}
}

func jsonValues() (values, error) {
	objects, meanBytes, err := flightsAsJSON()
	if err != nil {
		return values{}, err
	}
	return values{
		nominalBytes: meanBytes,
		encode: func(n int64) []byte {
			fields := objects[n%int64(len(objects))][1:] // without the opening brace
			v := make([]byte, 0, numberBytes+len(fields)+4)
			v = strconv.AppendInt(append(v, jsonPrefix...), n, 10)
			return append(append(v, ','), fields...)
		},
		number: func(v []byte) int64 {
			rest, ok := bytes.CutPrefix(v, []byte(jsonPrefix))
			digits, _, _ := bytes.Cut(rest, []byte{','})
			n, err := strconv.ParseInt(string(digits), 10, 64)
			if !ok || err != nil {
				return -1
			}
			return n
		},
	}, nil
}

func avroValues(schemaID int32) (values, error) {
	objects, meanBytes, err := flightsAsJSON()
	if err != nil {
		return values{}, err
	}
	bodies := make([][]byte, len(objects))
	for i, object := range objects {
		if bodies[i], err = flightAsAvro(object); err != nil {
			return values{}, fmt.Errorf("encode flight %d: %w", i, err)
		}
	}
	return values{
		nominalBytes: meanBytes,
		encode: func(n int64) []byte {
			body := bodies[n%int64(len(bodies))]
			v := make([]byte, 1, avroPrefixBytes+binary.MaxVarintLen64+len(body))
			v = binary.BigEndian.AppendUint32(v, uint32(schemaID))
			return append(binary.AppendVarint(v, n), body...)
		},
		number: func(v []byte) int64 {
			n, size := binary.Varint(v[min(avroPrefixBytes, len(v)):])
			if size <= 0 {
				return -1
			}
			return n
		},
	}, nil
}
