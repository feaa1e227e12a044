package cluster

import (
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"math"
	"reflect"
	"strings"
	"testing"

	"tidewater/internal/record"
	"tidewater/security/quota"
)

// The library would store a field without a tag under its Go name, and drop both of two fields with
// one key. Some stored types belong to other packages, whose authors may not think of that.
func TestEveryStoredFieldHasItsOwnKey(t *testing.T) {
	var check func(reflect.Type)
	check = func(typ reflect.Type) {
		switch typ.Kind() {
		case reflect.Pointer, reflect.Slice, reflect.Map:
			check(typ.Elem())
		case reflect.Struct:
			if !strings.HasPrefix(typ.PkgPath(), "tidewater/") || typ.Field(0).Tag.Get("cbor") == ",toarray" {
				return
			}
			keys := map[string]bool{}
			for f := range typ.Fields() {
				key, options, _ := strings.Cut(f.Tag.Get("cbor"), ",")
				if !f.IsExported() || key == "-" {
					continue
				}
				if keys[key] || !strings.HasPrefix(options, "keyasint") {
					t.Errorf(`%s.%s needs a tag with an unused integer key, or cbor:"-"`, typ, f.Name)
				}
				keys[key] = true
				check(f.Type)
			}
		}
	}
	for _, cmd := range samples() {
		check(reflect.TypeOf(cmd))
	}
	for f := range reflect.TypeFor[entities]().Fields() {
		check(f.Type)
	}
	for _, v := range []any{envelope{}, counters{}, hello{}, registerCall{}, leaderAnswer{}, GroupStatus{}, GroupOp{}, Quorum{}, DiskSpace{}} {
		check(reflect.TypeOf(v))
	}
}

// The decoder accepts only what the encoder writes.
func TestOtherCBORIsRefused(t *testing.T) {
	quotas := func(l QuotaLimit) string {
		return hex.EncodeToString(marshal(AlterQuotas{[]QuotaChange{{Limits: []QuotaLimit{l}}}}))
	}
	for name, c := range map[string]struct {
		into any
		hex  string
	}{
		"unknown field":   {&UnregisterBroker{}, "a201010901"},
		"repeated field":  {&UnregisterBroker{}, "a201010101"},
		"long number":     {&UnregisterBroker{}, "a1011801"},
		"over 32 bits":    {&UnregisterBroker{}, "a1011b0000000100000000"},
		"short id":        {&ForgetMount{}, "a1014107"},
		"missing pointer": {&SetTransform{}, "a0"},
		"null pointer":    {&SetTransform{}, "a102f6"},
		"null in a list":  {&AlterCredentials{}, "a10181f6"},
		"unknown space":   {new(Space), "03"},
		"unknown quota":   {&AlterQuotas{}, quotas(QuotaLimit{quota.Kinds, 1})},
		"negative quota":  {&AlterQuotas{}, quotas(QuotaLimit{quota.ProducerBytes, -1})},
		"quota of NaN":    {&AlterQuotas{}, quotas(QuotaLimit{quota.ProducerBytes, math.NaN()})},
	} {
		b, _ := hex.DecodeString(c.hex)
		if err := unmarshal(b, c.into); !errors.Is(err, ErrFormat) {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

// A command that a replica cannot decode stops the controller. So whatever a client can cause must
// come back: texts that are not UTF-8, and lists beyond the library's default limit.
func TestUnusualValuesComeBack(t *testing.T) {
	for _, cmd := range []Command{
		&SetResourceConfigs{ResourceConfig{Resource: Resource{Group, "\xff"}, Props: map[string]string{"\xfe": "\xfd", "": ""}}},
		&SetTopicConfigs{Props: map[string]string{}},
		&SetLiveness{Online: make([]int32, 200_000)},
	} {
		if _, back, err := DecodeCommand(EncodeCommand(nil, RequestID{}, cmd)); err != nil || !reflect.DeepEqual(back, cmd) {
			t.Errorf("%T does not come back: %v", cmd, err)
		}
	}
}

// How large is the snapshot of 10,000 partitions with three replicas, and what does it cost?
// bench/results/decisions.md has the results, under 0051.
func BenchmarkSnapshot(b *testing.B) {
	for _, topics := range []int{1, 100, 1000, 10_000} {
		s := stateOf(emptyView())
		for i := range topics {
			t := &Topic{Name: fmt.Sprintf("orders-%05d", i), CreatedMs: 1.7e12, Configs: map[string]string{"remote.storage.enable": "true"}}
			binary.BigEndian.PutUint32(t.ID[:], uint32(i+1))
			for range 10_000 / topics {
				p := s.assign([][]int32{{1, 2, 3}}, record.LeaderEpoch(1000+i))[0]
				p.Leader = 1
				t.Partitions = append(t.Partitions, p)
			}
			s.putTopic(t.ID, t)
		}
		data := s.View().EncodeWithSecrets()
		b.Run(fmt.Sprint("encode/topics=", topics), func(b *testing.B) {
			for b.Loop() {
				s.View().EncodeWithSecrets()
			}
			b.ReportMetric(float64(len(data)), "bytes")
		})
		b.Run(fmt.Sprint("decode/topics=", topics), func(b *testing.B) {
			for b.Loop() {
				if _, err := DecodeView(data); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
