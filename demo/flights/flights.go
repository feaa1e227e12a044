// Package flights is the demo's real input: the flights that left New York in
// January 2013, embedded, each as the JSON object a producer would send.
package flights

import (
	"bufio"
	"bytes"
	"compress/gzip"
	_ "embed"
	"encoding/json"
	"fmt"
	"strconv"
)

//go:embed flights-2013-01.jsonl.gz
var sample []byte

// Schema is the JSON Schema of a flight, as topic property
// tidewater.iceberg.json.schema takes it. Numbers that a cancelled flight
// lacks are null.
//
//go:embed flight.schema.json
var Schema string

// Flight is one record to produce: the carrier and flight number as key, the
// flight as a JSON object.
type Flight struct {
	Key     string
	Value   []byte
	Carrier string
}

// Sample returns all flights of the embedded month, in the file's order.
func Sample() ([]Flight, error) {
	z, err := gzip.NewReader(bytes.NewReader(sample))
	if err != nil {
		return nil, fmt.Errorf("open embedded flights: %w", err)
	}
	var all []Flight
	lines := bufio.NewScanner(z)
	for lines.Scan() {
		var fields struct {
			Carrier string
			Flight  int
		}
		if err := json.Unmarshal(lines.Bytes(), &fields); err != nil {
			return nil, fmt.Errorf("read flight %d: %w", len(all)+1, err)
		}
		all = append(all, Flight{Key: fields.Carrier + strconv.Itoa(fields.Flight), Value: bytes.Clone(lines.Bytes()), Carrier: fields.Carrier})
	}
	return all, lines.Err()
}
