package main

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"hash/crc32"
	"math"
	"math/rand/v2"
	"reflect"
	"strings"
	"sync"

	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// request returns a random request with a valid structure.
func (a *attack) request(r *rand.Rand) kmsg.Request {
	api := a.apis[r.IntN(len(a.apis))]
	if r.IntN(3) == 0 { // favour the APIs that cause the most work
		api = a.apis[indexOf(a.apis, []kmsg.Key{kmsg.Produce, kmsg.Fetch, kmsg.ListOffsets, kmsg.JoinGroup, kmsg.OffsetCommit}[r.IntN(5)])]
	}
	req := kmsg.RequestForKey(api.ApiKey)
	if req == nil { // an API that the library does not know
		return kmsg.NewPtrMetadataRequest()
	}
	req.SetVersion(api.MinVersion + int16(r.IntN(int(api.MaxVersion-api.MinVersion)+1)))
	f := &fieldFuzzer{Rand: r, left: 1 << (10 + r.IntN(10))}
	f.fill(reflect.ValueOf(req).Elem(), "")
	return req
}

func indexOf(apis []kmsg.ApiVersionsResponseApiKey, key kmsg.Key) int {
	for i := range apis {
		if apis[i].ApiKey == int16(key) {
			return i
		}
	}
	return 0
}

// fieldFuzzer sets the fields of a message to random values. Most values are plausible, so that the
// request passes validation and causes work.
type fieldFuzzer struct {
	*rand.Rand
	left int // remaining size budget; a list element or 16 bytes of text cost 1
}

func (f *fieldFuzzer) fill(v reflect.Value, name string) {
	switch v.Kind() {
	case reflect.Struct:
		if _, ok := v.Addr().Interface().(*kmsg.Tags); ok {
			return
		}
		for i := range v.NumField() {
			if field := v.Type().Field(i); field.Name != "Version" && field.IsExported() {
				f.fill(v.Field(i), field.Name)
			}
		}
	case reflect.Slice:
		f.fillSlice(v, name)
	case reflect.Array:
		for i := range v.Len() {
			f.fill(v.Index(i), name)
		}
	case reflect.Pointer:
		if f.IntN(3) > 0 {
			v.Set(reflect.New(v.Type().Elem()))
			f.fill(v.Elem(), name)
		}
	case reflect.String:
		v.SetString(f.text(name))
		f.left -= v.Len() / 16
	case reflect.Bool:
		v.SetBool(f.IntN(2) == 0)
	case reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		v.SetInt(f.number(v.Type().Bits()))
	}
}

// fillSlice fills a list. One list in six uses the whole remaining budget, and repeats its first 50
// elements.
func (f *fieldFuzzer) fillSlice(v reflect.Value, name string) {
	if v.Type().Elem().Kind() == reflect.Uint8 {
		if name == "Records" {
			v.SetBytes(f.batch())
		} else {
			v.SetBytes(randomBytes(f.Rand, 1<<f.IntN(14)))
		}
		f.left -= v.Len() / 16
		return
	}
	n := f.IntN(4)
	if f.IntN(6) == 0 {
		n = f.left
	}
	n = max(min(n, f.left), 0)
	f.left -= n
	different, before := min(n, 50), f.left
	v.Set(reflect.MakeSlice(v.Type(), n, n))
	for i := range different {
		f.fill(v.Index(i), name)
	}
	// The lists and strings inside the repeated elements also count against the budget.
	if inside := before - f.left; inside > 0 {
		n = min(n, different+max(f.left, 0)*different/inside)
		f.left -= (n - different) * inside / different
		v.SetLen(n)
	}
	for i := different; i < n; i++ {
		v.Index(i).Set(v.Index(i % different))
	}
}

func (f *fieldFuzzer) number(bits int) int64 {
	switch f.IntN(8) {
	case 0:
		return math.MaxInt64 >> (64 - bits)
	case 1:
		return math.MinInt64 >> (64 - bits)
	case 2:
		return -1
	case 3:
		return -2
	}
	return int64(f.IntN(5))
}

var names = []string{theirs + "plain", theirs + "compacted", theirs + "zstd", tableTopic, canaryTopic,
	"_schemas", theirs + "group", theirs + "group2", attacker, admin,
	"consumer", "range", "PLAIN", "retention.ms", "earliest", "*", ""}

func (f *fieldFuzzer) text(name string) string {
	switch {
	case strings.HasPrefix(name, "Topic") && f.IntN(3) > 0:
		return names[f.IntN(4)]
	case f.IntN(20) == 0:
		return strings.Repeat("é(a+)+", 1+f.IntN(5000))
	}
	return names[f.IntN(len(names))]
}

// batch returns a record batch with a valid checksum. Its record count may be wrong, and its
// compressed records may expand to 10,000 times their size.
func (f *fieldFuzzer) batch() []byte {
	value := f.value()
	record := []byte{0, 0, 0, 1} // attributes, timestamp delta, offset delta, no key
	record = binary.AppendVarint(record, int64(len(value)))
	record = append(append(record, value...), 0)
	records := append(binary.AppendVarint(nil, int64(len(record))), record...)
	b := kmsg.RecordBatch{Magic: 2, FirstTimestamp: 1, MaxTimestamp: 1, ProducerID: -1, ProducerEpoch: -1, FirstSequence: -1, NumRecords: 1, Records: records}
	if f.IntN(3) == 0 {
		codec := 1 + f.IntN(4)
		b.Attributes, b.Records = int16(codec), bombs()[codec]
		b.MaxTimestamp = -1 // forces the broker to search the records for the newest timestamp
	}
	if f.IntN(4) == 0 {
		b.NumRecords = int32(f.number(32))
		b.LastOffsetDelta = b.NumRecords - 1
	}
	b.Length = int32(len(b.Records) + 49)
	out := b.AppendTo(nil)
	binary.BigEndian.PutUint32(out[17:], crc32.Checksum(out[21:], crc32.MakeTable(crc32.Castagnoli)))
	return out
}

// value returns a record value that starts with a schema id, so that the table writer decodes it.
func (f *fieldFuzzer) value() []byte {
	return append([]byte{0, 0, 0, 0, byte(f.IntN(40))}, randomBytes(f.Rand, f.IntN(300))...)
}

// bombs returns 64 MiB of zeros compressed with each of Kafka's codecs, indexed by codec number.
// The Snappy entry is only a header that claims 4 GiB.
var bombs = sync.OnceValue(func() [5][]byte {
	zeros := make([]byte, 64<<20)
	var out [5][]byte
	var gz, framed bytes.Buffer
	w := gzip.NewWriter(&gz)
	_, _ = w.Write(zeros) // writes to a bytes.Buffer cannot fail
	_ = w.Close()
	l := lz4.NewWriter(&framed)
	_, _ = l.Write(zeros)
	_ = l.Close()
	z, err := zstd.NewWriter(nil, zstd.WithWindowSize(128<<20))
	if err != nil {
		panic(err)
	}
	out[1], out[2], out[3], out[4] = gz.Bytes(), []byte{0xff, 0xff, 0xff, 0xff, 0x0f, 0}, framed.Bytes(), z.EncodeAll(zeros, nil)
	return out
})

func randomBytes(r *rand.Rand, n int) []byte {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(r.Uint32())
	}
	return b
}
