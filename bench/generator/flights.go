package generator

import (
	"encoding/binary"
	"encoding/json"
	"strings"
	"time"

	"tidewater/demo/flights"
)

const (
	// numberColumn holds the number of the record. It is the first field of each flight.
	numberColumn = "seq"
	// numberBytes is what that field adds to a JSON object, for a number of seven digits.
	numberBytes = len(jsonPrefix) + len("1234567,")
)

// The types of a flight's fields, by their names in Iceberg.
const (
	typeLong      = "long"
	typeString    = "string"
	typeTimestamp = "timestamptz"
)

// Column is a field of the values JSON and Avro. Type is the name of an Iceberg type.
type Column struct{ Name, Type string }

// Columns returns the fields of a flight, starting with the number of the record.
func Columns() []Column {
	all := []Column{{numberColumn, typeLong}}
	for name := range strings.FieldsSeq("year month day dep_time sched_dep_time dep_delay arr_time " +
		"sched_arr_time arr_delay flight air_time distance hour minute") {
		all = append(all, Column{name, typeLong})
	}
	for name := range strings.FieldsSeq("carrier tailnum origin dest") {
		all = append(all, Column{name, typeString})
	}
	return append(all, Column{"time_hour", typeTimestamp})
}

// JSONSchema returns the JSON Schema of the values JSON.
func JSONSchema() string {
	types := map[string]string{
		typeLong:      `{"type":["integer","null"]}`,
		typeString:    `{"type":["string","null"]}`,
		typeTimestamp: `{"type":["string","null"],"format":"date-time"}`,
	}
	var fields []string
	for _, c := range Columns() {
		fields = append(fields, `"`+c.Name+`":`+types[c.Type])
	}
	return `{"type":"object","properties":{` + strings.Join(fields, ",") + `}}`
}

// AvroSchema returns the schema of the values Avro. All fields except the first can be null.
func AvroSchema() string {
	types := map[string]string{typeLong: `"long"`, typeString: `"string"`, typeTimestamp: `{"type":"long","logicalType":"timestamp-millis"}`}
	fields := []string{`{"name":"` + numberColumn + `","type":"long"}`}
	for _, c := range Columns()[1:] {
		fields = append(fields, `{"name":"`+c.Name+`","type":["null",`+types[c.Type]+`]}`)
	}
	return `{"type":"record","name":"Flight","fields":[` + strings.Join(fields, ",") + `]}`
}

// flightsAsJSON returns the flights without a record number, and their mean size with one.
func flightsAsJSON() (objects [][]byte, meanBytes float64, err error) {
	month, err := flights.Sample()
	if err != nil {
		return nil, 0, err
	}
	sum := 0
	for _, f := range month {
		objects = append(objects, f.Value)
		sum += numberBytes + len(f.Value)
	}
	return objects, float64(sum) / float64(len(month)), nil
}

// flightAsAvro encodes the fields that follow the record number. Avro encodes longs, lengths and
// the branches of unions as binary.AppendVarint does.
func flightAsAvro(object []byte) ([]byte, error) {
	var fields map[string]any
	if err := json.Unmarshal(object, &fields); err != nil {
		return nil, err
	}
	const branchNull, branchValue = 0, 1
	var out []byte
	for _, c := range Columns()[1:] {
		switch v := fields[c.Name].(type) {
		case float64:
			out = binary.AppendVarint(binary.AppendVarint(out, branchValue), int64(v))
		case string:
			out = binary.AppendVarint(out, branchValue)
			if c.Type == typeString {
				out = append(binary.AppendVarint(out, int64(len(v))), v...)
				continue
			}
			at, err := time.Parse(time.RFC3339, v)
			if err != nil {
				return nil, err
			}
			out = binary.AppendVarint(out, at.UnixMilli())
		default:
			out = binary.AppendVarint(out, branchNull)
		}
	}
	return out, nil
}
