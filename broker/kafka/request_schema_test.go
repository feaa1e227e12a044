package kafka

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/kafkawire"
)

// fill sets every field of a message at random, strings and lists short.
func fill(rnd *rand.Rand, v reflect.Value) {
	switch v.Kind() {
	case reflect.Struct:
		if tags, ok := v.Addr().Interface().(*kmsg.Tags); ok {
			for range rnd.IntN(3) {
				tags.Set(uint32(50+rnd.IntN(1000)), make([]byte, rnd.IntN(200)))
			}
			return
		}
		for i := range v.NumField() {
			if v.Type().Field(i).Name != "Version" {
				fill(rnd, v.Field(i))
			}
		}
	case reflect.Slice:
		if v.Type().Elem().Kind() == reflect.Uint8 {
			v.SetBytes(make([]byte, rnd.IntN(300)))
			return
		}
		n := rnd.IntN(4)
		v.Set(reflect.MakeSlice(v.Type(), n, n))
		for i := range n {
			fill(rnd, v.Index(i))
		}
	case reflect.Array:
		for i := range v.Len() {
			fill(rnd, v.Index(i))
		}
	case reflect.Pointer:
		if rnd.IntN(2) == 0 {
			v.Set(reflect.New(v.Type().Elem()))
			fill(rnd, v.Elem())
		}
	case reflect.String:
		v.SetString(string(bytes.Repeat([]byte{'x'}, rnd.IntN(200))))
	case reflect.Bool:
		v.SetBool(rnd.IntN(2) == 0)
	case reflect.Uint8:
		v.SetUint(uint64(rnd.Uint32N(256)))
	case reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		v.SetInt(int64(rnd.Uint64()) >> (64 - v.Type().Bits()))
	}
}

// Shows that the schemas agree with kmsg: random messages of every API and
// version are walked to their last byte, and no part of one is taken for whole.
func TestShapesAreThoseOfMessages(t *testing.T) {
	w := newServer(newWorld(newFakeCluster()).config().withDefaults())
	for key, a := range w.apis {
		if key == int16(kmsg.Produce) {
			continue
		}
		// One for each API, so that the order of the map changes no request.
		rnd := rand.New(rand.NewPCG(3, uint64(key)))
		for v := a.min; v <= a.max; v++ {
			for range 30 {
				req := kmsg.RequestForKey(key)
				fill(rnd, reflect.ValueOf(req).Elem())
				req.SetVersion(v)
				body := req.AppendTo(nil)
				if _, rest, ok := a.schema.Weigh(v, a.flexible(v), body, namedMax); !ok || len(rest) != 0 {
					t.Fatalf("%s v%d: ok %v, %d of %d bytes left over", a.name, v, ok, len(rest), len(body))
				}
				cut := rnd.IntN(len(body) + 1)
				if _, err := a.checkSchema(v, body[:cut]); cut < len(body) && err == nil {
					t.Fatalf("%s v%d: %d of %d bytes are taken for whole", a.name, v, cut, len(body))
				}
			}
		}
	}
}

// Shows that a count of tags that the bytes do not pay for is refused at once:
// kmsg alone would count to it.
func TestTagCountsAreNotTrusted(t *testing.T) {
	s := newServer(newWorld(newFakeCluster()).config().withDefaults())
	huge := binary.AppendUvarint(nil, 1<<32-1)
	for name, body := range map[string][]byte{
		"at the end":    append([]byte{0, 0, 0}, huge...),
		"in an element": append([]byte{2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0}, huge...),
	} {
		// Counting to 2^32 takes many seconds each time; a busy machine does not delay every try.
		least := time.Duration(math.MaxInt64)
		for try := 0; try < 5 && least > 5*time.Second; try++ {
			begun := time.Now()
			if _, _, err := entered(s, nil).decode(t.Context(), header{key: int16(kmsg.Metadata), version: 12}, body); !errors.Is(err, errMalformed) {
				t.Errorf("%s: %v", name, err)
			}
			least = min(least, time.Since(begun))
		}
		if least > 5*time.Second {
			t.Errorf("%s: took %v", name, least)
		}
	}
}

// Shows that no marker of a nullable struct hides its contents from the walk.
func TestNullableStructsAreWalked(t *testing.T) {
	a := newServer(newWorld(newFakeCluster()).config().withDefaults()).apis[int16(kmsg.DescribeTopicPartitions)]
	for marker := range 256 {
		// After the marker come either one tag and bytes that nobody reads, or a cursor with 2^32-1 tags.
		body := binary.AppendUvarint([]byte{1, 0, 0, 0, 0, byte(marker), 1, 0, 0, 0, 0}, math.MaxUint32)
		if _, err := a.checkSchema(0, body); (err == nil) != (marker == 0xff) {
			t.Errorf("marker %#x: %v", marker, err)
		}
	}
}

// Shows that a string longer than Kafka's is refused in the versions whose encoding has
// room for it. A group or a transactional id of such a name would be written in a record
// that nobody can read, and its coordinator would never load again.
func TestLongStringsAreRefused(t *testing.T) {
	s := newServer(newWorld(newFakeCluster()).config().withDefaults())
	for _, long := range []bool{false, true} {
		name := strings.Repeat("x", math.MaxInt16+btoi(long))
		commit := kmsg.NewPtrOffsetCommitRequest()
		commit.Version, commit.Group = 9, name
		beat := kmsg.NewPtrConsumerGroupHeartbeatRequest()
		beat.Version, beat.Group, beat.MemberID = 1, "g", name
		begin := kmsg.NewPtrInitProducerIDRequest()
		begin.Version, begin.TransactionalID = 5, &name
		for _, req := range []kmsg.Request{commit, beat, begin} {
			_, _, err := entered(s, nil).decode(t.Context(), header{key: req.Key(), version: req.GetVersion()}, req.AppendTo(nil))
			if errors.Is(err, errMalformed) != long {
				t.Errorf("%s with a string of %d bytes: %v", apiName(req.Key()), len(name), err)
			}
		}
	}
}

// Shows that a request cannot name more than any client does: a name of one byte is
// answered by some hundred, and 8 MiB of them took all memory.
func TestNamesOfARequestAreBounded(t *testing.T) {
	s := newServer(newWorld(newFakeCluster()).config().withDefaults())
	for _, more := range []bool{false, true} {
		find := kmsg.NewPtrFindCoordinatorRequest()
		find.Version, find.CoordinatorKeys = 4, make([]string, namedMax+btoi(more))
		quotas := kmsg.NewPtrAlterClientQuotasRequest()
		quotas.Version, quotas.Entries = 1, make([]kmsg.AlterClientQuotasRequestEntry, namedMax+btoi(more))
		groups := &kmsg.DescribeGroupsRequest{Groups: make([]string, namedMax/kafkawire.DescribedWeight+btoi(more))}
		for _, req := range []kmsg.Request{find, quotas, groups} {
			if _, _, err := entered(s, nil).decode(t.Context(), header{key: req.Key(), version: req.GetVersion()},
				req.AppendTo(nil)); errors.Is(err, errMalformed) != more {
				t.Errorf("%s, too many %v: %v", apiName(req.Key()), more, err)
			}
		}
	}
	x := &exchange{request: request{msg: &kmsg.FindCoordinatorRequest{CoordinatorKeys: make([]string, namedMax)}}, api: s.apis[int16(kmsg.FindCoordinator)]}
	if n := s.answerEstimate(x); n < 1<<20 {
		t.Errorf("the answer to %d names is reckoned with %d bytes", namedMax, n)
	}
}

// Each thing that a message names can have tags, of three bytes each, which take a hundred
// times that once they are decoded. Shows that a message has few.
func TestTagsOfARequestAreBounded(t *testing.T) {
	s := newServer(newWorld(newFakeCluster()).config().withDefaults())
	for _, more := range []bool{false, true} {
		req := kmsg.NewPtrMetadataRequest()
		req.Version = 12
		for range kafkawire.TagsMax + btoi(more) {
			one := kmsg.NewMetadataRequestTopic()
			one.UnknownTags.Set(77, nil)
			req.Topics = append(req.Topics, one)
		}
		if _, _, err := entered(s, nil).decode(t.Context(), header{key: req.Key(), version: req.GetVersion()},
			req.AppendTo(nil)); errors.Is(err, errMalformed) != more {
			t.Errorf("too many %v: %v", more, err)
		}
	}
}
