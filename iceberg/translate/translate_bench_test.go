package translate

import (
	"context"
	"encoding/binary"
	"fmt"
	"math"
	"math/rand/v2"
	"syscall"
	"testing"
	"time"

	ice "github.com/apache/iceberg-go"
	"github.com/bufbuild/protocompile"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	"tidewater/catalog/tablefs"
	"tidewater/iceberg/columns"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/mode"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/schema/serde"
)

const flightSchema = `{"type": "object", "properties": {
	"year": {"type": "integer"}, "month": {"type": "integer"}, "day": {"type": "integer"},
	"dep_time": {"type": ["integer", "null"]}, "sched_dep_time": {"type": "integer"}, "dep_delay": {"type": ["number", "null"]},
	"arr_time": {"type": ["integer", "null"]}, "sched_arr_time": {"type": "integer"}, "arr_delay": {"type": ["number", "null"]},
	"carrier": {"type": "string"}, "flight": {"type": "integer"}, "tailnum": {"type": ["string", "null"]},
	"origin": {"type": "string"}, "dest": {"type": "string"}, "air_time": {"type": ["number", "null"]}, "distance": {"type": "number"},
	"hour": {"type": "integer"}, "minute": {"type": "integer"}, "time_hour": {"type": "string", "format": "date-time"}}}`

func flight(i int) []byte {
	carriers := []string{"UA", "AA", "B6", "DL", "EV", "MQ"}
	return fmt.Appendf(nil,
		`{"year":2013,"month":%d,"day":%d,"dep_time":%d,"sched_dep_time":%d,"dep_delay":%d.0,"arr_time":%d,"sched_arr_time":%d,"arr_delay":%d.0,`+
			`"carrier":"%s","flight":%d,"tailnum":"N%05d","origin":"EWR","dest":"IAH","air_time":%d.0,"distance":%d.0,`+
			`"hour":%d,"minute":%d,"time_hour":"2013-%02d-%02dT%02d:00:00Z"}`,
		i%12+1, i%28+1, i*7%2400, i*11%2400, i%60-10, i*13%2400, i*17%2400, i%90-30,
		carriers[i%6], i%7000, i*31%5000, i%400+20, i%2500+90, i%24, i%60, i%12+1, i%28+1, i%24)
}

// avroFlightSchema has the columns of flightSchema.
const avroFlightSchema = `{"type": "record", "name": "flight", "fields": [
	{"name": "year", "type": "long"}, {"name": "month", "type": "long"}, {"name": "day", "type": "long"},
	{"name": "dep_time", "type": ["null", "long"]}, {"name": "sched_dep_time", "type": "long"}, {"name": "dep_delay", "type": ["null", "double"]},
	{"name": "arr_time", "type": ["null", "long"]}, {"name": "sched_arr_time", "type": "long"}, {"name": "arr_delay", "type": ["null", "double"]},
	{"name": "carrier", "type": "string"}, {"name": "flight", "type": "long"}, {"name": "tailnum", "type": ["null", "string"]},
	{"name": "origin", "type": "string"}, {"name": "dest", "type": "string"}, {"name": "air_time", "type": ["null", "double"]}, {"name": "distance", "type": "double"},
	{"name": "hour", "type": "long"}, {"name": "minute", "type": "long"}, {"name": "time_hour", "type": {"type": "long", "logicalType": "timestamp-millis"}}]}`

// avroFlight is flight in Avro's binary form.
func avroFlight(i int) []byte {
	carriers := []string{"UA", "AA", "B6", "DL", "EV", "MQ"}
	var b []byte
	long := func(v int) { b = binary.AppendVarint(b, int64(v)) }
	text := func(s string) { long(len(s)); b = append(b, s...) }
	double := func(v int) { b = binary.LittleEndian.AppendUint64(b, math.Float64bits(float64(v))) }
	some := func(add func(int), v int) { long(1); add(v) }
	long(2013)
	long(i%12 + 1)
	long(i%28 + 1)
	some(long, i*7%2400)
	long(i * 11 % 2400)
	some(double, i%60-10)
	some(long, i*13%2400)
	long(i * 17 % 2400)
	some(double, i%90-30)
	text(carriers[i%6])
	long(i % 7000)
	long(1)
	text(fmt.Sprintf("N%05d", i*31%5000))
	text("EWR")
	text("IAH")
	some(double, i%400+20)
	double(i%2500 + 90)
	long(i % 24)
	long(i % 60)
	long(int(time.Date(2013, time.Month(i%12+1), i%28+1, i%24, 0, 0, 0, time.UTC).UnixMilli()))
	return b
}

// protobufFlightSchema has the columns of flightSchema.
const protobufFlightSchema = `syntax = "proto3"; import "google/protobuf/timestamp.proto"; message Flight {
	int64 year = 1; int64 month = 2; int64 day = 3;
	optional int64 dep_time = 4; int64 sched_dep_time = 5; optional double dep_delay = 6;
	optional int64 arr_time = 7; int64 sched_arr_time = 8; optional double arr_delay = 9;
	string carrier = 10; int64 flight = 11; optional string tailnum = 12;
	string origin = 13; string dest = 14; optional double air_time = 15; double distance = 16;
	int64 hour = 17; int64 minute = 18; google.protobuf.Timestamp time_hour = 19; }`

// protobufFlights returns the compiled protobufFlightSchema, and flight in Protobuf's binary form.
func protobufFlights(b *testing.B) (protoreflect.FileDescriptor, func(int) []byte) {
	source := protocompile.SourceAccessorFromMap(map[string]string{"flight.proto": protobufFlightSchema})
	compiler := protocompile.Compiler{Resolver: protocompile.WithStandardImports(&protocompile.SourceResolver{Accessor: source})}
	files, err := compiler.Compile(b.Context(), "flight.proto")
	if err != nil {
		b.Fatal(err)
	}
	return files[0], func(i int) []byte {
		m := dynamicpb.NewMessage(files[0].Messages().Get(0))
		if err := protojson.Unmarshal(flight(i), m); err != nil {
			b.Fatal(err)
		}
		value, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
		if err != nil {
			b.Fatal(err)
		}
		return value
	}
}

// bySchemaID returns a request for values that name one schema by its id.
func bySchemaID(value *columns.Type, written *serde.Schema) Request {
	schemas := func(context.Context, serde.Ref) (*serde.Schema, error) { return written, nil }
	return Request{Table: Target{Schema: columns.TableSchema(value)}, Mode: mode.SchemaID{Schemas: schemas}}
}

// inferredFrom returns a request in mode auto, for a table that has the columns of one value.
func inferredFrom(b *testing.B, value []byte) Request {
	fixed := &columns.Type{Kind: columns.Struct, Overflow: true}
	sc := columns.TableSchema(fixed)
	rows, err := columns.NewBuilder(sc, fixed)
	if err != nil {
		b.Fatal(err)
	}
	plain := rows.Infer(false)
	plain.Look(&record.Record{Value: value})
	if sc, _, err = columns.Evolve(sc, sc.HighestFieldID(), plain.Wanted(), nil); err != nil {
		b.Fatal(err)
	}
	return Request{Table: Target{Schema: sc}, Mode: mode.Auto{Fixed: fixed}}
}

// noise is a value that does not compress.
func noise(i int) []byte {
	b := make([]byte, 1<<10)
	_, _ = rand.NewChaCha8([32]byte{byte(i), byte(i >> 8), byte(i >> 16)}).Read(b)
	return b
}

func flights(n int, codec record.Codec, flight func(int) []byte) (*icebergtest.Partition, int64) {
	p := icebergtest.NewPartition(record.TopicID{1}, 0)
	p.Codec, p.NoCopies = codec, true
	var bytes int64
	const batch = 500
	for i := 0; i < n; i += batch {
		recs := make([]icebergtest.Rec, batch)
		for j := range recs {
			recs[j] = icebergtest.Rec{Time: int64(1_600_000_000_000 + i + j), Key: fmt.Appendf(nil, "key-%d", (i+j)%1000), Value: flight(i + j)}
			bytes += int64(len(recs[j].Key) + len(recs[j].Value))
		}
		p.Append(recs...)
	}
	return p, bytes
}

// How fast are batches (zstd from the producer, 500 records of a flight each, as JSON, Avro or
// Protobuf; or records of 1 KiB that do not compress) turned into a Parquet file? On a machine with
// other work, look at the figures per CPU second. Run: go test -run X -bench Translate -cpu 1.
func BenchmarkTranslate(b *testing.B) {
	const n = 200_000
	value, err := columns.Compile(flightSchema)
	if err != nil {
		b.Fatal(err)
	}
	written, err := compileAvro(avroFlightSchema)
	if err != nil {
		b.Fatal(err)
	}
	file, protobufFlight := protobufFlights(b)
	message, err := columns.CompileProtobuf(file.Messages().Get(0))
	if err != nil {
		b.Fatal(err)
	}
	for name, request := range map[string]Request{
		"noise":     {Table: Target{Schema: columns.TableSchema(columns.KeyValue())}, Mode: mode.KeyValue{}},
		"key_value": {Table: Target{Schema: columns.TableSchema(columns.KeyValue())}, Mode: mode.KeyValue{}},
		"json":      {Table: Target{Schema: columns.TableSchema(value)}, Mode: mode.JSON{Value: value}},
		"auto":      inferredFrom(b, flight(0)),
		"avro":      bySchemaID(written.Type, &serde.Schema{Language: "AVRO", Text: avroFlightSchema}),
		"protobuf":  bySchemaID(message.Type, &serde.Schema{Language: "PROTOBUF", Text: protobufFlightSchema}),
	} {
		b.Run(name, func(b *testing.B) {
			flight, codec := flight, record.Zstd
			switch name {
			case "noise":
				flight, codec = noise, record.None
			case "avro":
				flight = func(i int) []byte { return append([]byte{0, 0, 0, 0, 1}, avroFlight(i)...) }
			case "protobuf": // the last byte of the prefix means the file's first message
				flight = func(i int) []byte { return append([]byte{0, 0, 0, 0, 1, 0}, protobufFlight(i)...) }
			}
			p, bytes := flights(n, codec, flight)
			request.Table.Spec, request.Table.Location, request.Ranges = *ice.UnpartitionedSpec, "s3://lake/t", []Range{{Source: p, To: n}}
			names := 0
			store := objstore.NewMem(time.Now)
			tr := New(Config{FS: tablefs.FS{Store: store, Root: "s3://lake"}, Name: func() string { names++; return fmt.Sprint(names) }})
			b.SetBytes(bytes)
			b.ReportAllocs()
			var size int64
			before := cpuTime(b)
			for b.Loop() {
				got, err := tr.Translate(context.Background(), request)
				if err != nil || got.Rows() != n {
					b.Fatal(err, got.Rows())
				}
				size = 0
				for _, f := range got.Files {
					size += f.FileSizeBytes()
				}
			}
			b.ReportMetric(float64(n)*float64(b.N)/b.Elapsed().Seconds()/1000, "krows/s")
			b.ReportMetric(float64(size)/n, "filebytes/row")
			cpu := (cpuTime(b) - before).Seconds()
			b.ReportMetric(float64(n)*float64(b.N)/cpu/1000, "krows/cpu-s")
			b.ReportMetric(cpu/(float64(bytes)*float64(b.N)/1e9), "cpu-s/GB")
		})
	}
}

// cpuTime is what the process has used so far.
func cpuTime(b *testing.B) time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		b.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// BenchmarkDecode is the plans alone: values to columns, no Parquet.
func BenchmarkDecode(b *testing.B) {
	const n = 1000
	value, err := columns.Compile(flightSchema)
	if err != nil {
		b.Fatal(err)
	}
	rows, err := columns.NewBuilder(columns.TableSchema(value), value)
	if err != nil {
		b.Fatal(err)
	}
	b.Run("json", func(b *testing.B) { decode(b, n, flight, rows, rows.AppendJSON) })
	written, err := compileAvro(avroFlightSchema)
	if err != nil {
		b.Fatal(err)
	}
	if rows, err = columns.NewBuilder(columns.TableSchema(written.Type), &columns.Type{Kind: columns.Struct}); err != nil {
		b.Fatal(err)
	}
	plan, err := rows.Plan(written)
	if err != nil {
		b.Fatal(err)
	}
	b.Run("avro", func(b *testing.B) {
		decode(b, n, avroFlight, rows, func(p int32, r *record.Record) (string, bool) { return rows.AppendValue(p, r, plan, r.Value) })
	})
}

func decode(b *testing.B, n int, value func(int) []byte, rows *columns.Builder, add func(int32, *record.Record) (string, bool)) {
	recs := make([]record.Record, n)
	var bytes int64
	for i := range recs {
		recs[i] = record.Record{Offset: record.Offset(i), Value: value(i)}
		bytes += int64(len(recs[i].Value))
	}
	b.SetBytes(bytes)
	for b.Loop() {
		rows.Reset()
		for i := range recs {
			if reason, ok := add(0, &recs[i]); !ok {
				b.Fatal(reason)
			}
		}
	}
	b.ReportMetric(float64(n)*float64(b.N)/b.Elapsed().Seconds()/1000, "krows/s")
}
