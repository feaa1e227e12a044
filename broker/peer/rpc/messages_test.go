package rpc

import (
	"bytes"
	"encoding/hex"
	"reflect"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/internal/testalloc"
)

const idHex = "01020300000000000000000000000000" + "0e"

var testID = record.PartitionID{Topic: record.TopicID{1, 2, 3}, Partition: 7}

// Messages between brokers keep their bytes (docs/formats/rpc.md) and are read back as they were.
func TestMessagesKeepTheirBytes(t *testing.T) {
	res := logio.ReadResult{Offsets: logio.Offsets{LogStart: 1, LocalLogStart: 2, Archived: 3, LastStable: 4, HighWatermark: 5, LogEnd: 6, Epoch: 7},
		Aborted: []logio.AbortedTxn{{ProducerID: 1, FirstOffset: 2, LastOffset: 3}}, Batches: [][]byte{[]byte("batch")}}
	golden(t, endsRequest, EndsRequest{Topic: testID.Topic, Upload: true, Marks: []PartitionMark{{ID: testID, Start: 5, End: 300}}},
		"0101020300000000000000000000000000"+"01"+"01"+idHex+"0a"+"d804")
	golden(t, endsAnswer, EndsAnswer{Boot: 9, Ends: []PartitionMark{{ID: testID, Start: 0, End: -1}}}, "0109"+"01"+idHex+"00"+"01")
	golden(t, names, []string{"topics", "t"}, "0102"+"06"+"746f70696373"+"01"+"74")
	golden(t, readRequest, ReadRequest{ID: testID, Offset: -1, BytesMax: 1 << 20}, "01"+idHex+"01"+"80808001")
	golden(t, readAnswer, res, "01"+"02040608"+"0a0c0e"+"01"+"020406"+"6261746368")
	golden(t, partitions, []record.PartitionID{testID}, "0101"+idHex)
	golden(t, inStepAnswer, map[record.PartitionID]bool{testID: true}, "0101"+idHex+"01")
	golden(t, watermarks, []record.Offset{300, -1}, "0102"+"d804"+"01")
	golden(t, replica, Replica{Partition: testID, Number: 300}, "01"+idHex+"ac02")
	golden(t, offset, 300, "01"+"d804")
	golden(t, schemaAnswer, SchemaAnswer{Status: 200, Again: true, Body: []byte("{}")}, "01"+"c801"+"01"+"7b7d")
	golden(t, problems, []Problem{{Kind: "disk", Cause: "c", Remedy: "r"}}, "0103"+"04"+"6469736b"+"01"+"63"+"01"+"72")
	golden(t, none, None{}, "")

	segments := encodeSegments(testID, []byte{0xaa})
	if got := hex.EncodeToString(segments); got != "01"+idHex+"00"+"00"+"aa" {
		t.Errorf("segments: %s", got)
	}
	if id, rest, err := decodeSegments(segments); err != nil || id != testID || !bytes.Equal(rest, []byte{0xaa}) {
		t.Errorf("%v %x, %v", id, rest, err)
	}
}

func golden[T any](t *testing.T, c codec[T], message T, want string) {
	t.Helper()
	b := c.encode(message)
	if got := hex.EncodeToString(b); got != want {
		t.Errorf("%T: %s, want %s", message, got, want)
	}
	if got, err := c.decode(b); err != nil || !reflect.DeepEqual(got, message) {
		t.Errorf("%+v was read back as %+v, %v", message, got, err)
	}
}

// Kafka's messages travel in one version, whichever version their maker had in mind.
func TestKafkaMessagesHaveOneVersion(t *testing.T) {
	req := kmsg.NewPtrWriteTxnMarkersRequest()
	req.Markers = []kmsg.WriteTxnMarkersRequestMarker{{ProducerID: 5, TransactionVersion: 2}}
	got, err := Mark.request.decode(Mark.request.encode(req))
	if err != nil || got.Version != markVersion || len(got.Markers) != 1 || got.Markers[0].TransactionVersion != 2 {
		t.Errorf("%+v, %v", got, err)
	}
	if _, err := Mark.request.decode([]byte{0xff}); err == nil {
		t.Error("a message that is cut off was read")
	}
}

// No bytes make a decoder panic or allocate beyond what they can hold; what is read is written as
// the same value again.
func FuzzMessagesBetweenBrokers(f *testing.F) {
	f.Add(endsRequest.encode(EndsRequest{Topic: testID.Topic, Marks: []PartitionMark{{ID: testID, End: 3}}}))
	f.Add(endsAnswer.encode(EndsAnswer{Boot: 1, Ends: []PartitionMark{{ID: testID, End: 3}}}))
	f.Add(names.encode([]string{"a", "b"}))
	f.Add(readRequest.encode(ReadRequest{ID: testID, Offset: 4, BytesMax: 5}))
	f.Add(partitions.encode([]record.PartitionID{testID}))
	f.Add(inStepAnswer.encode(map[record.PartitionID]bool{testID: true}))
	f.Add(watermarks.encode([]record.Offset{4, -1}))
	f.Add(readAnswer.encode(logio.ReadResult{Aborted: []logio.AbortedTxn{{ProducerID: 1}}, Batches: [][]byte{{1}}}))
	f.Add(replica.encode(Replica{Partition: testID, Number: 1}))
	f.Add(schemaAnswer.encode(SchemaAnswer{Status: 404}))
	f.Add(problems.encode([]Problem{{Kind: "disk"}}))
	f.Fuzz(testalloc.Bounded(func(t *testing.T, b []byte) {
		same(t, endsRequest, b)
		same(t, endsAnswer, b)
		same(t, names, b)
		same(t, readRequest, b)
		same(t, readAnswer, b)
		same(t, partitions, b)
		same(t, inStepAnswer, b)
		same(t, watermarks, b)
		same(t, replica, b)
		same(t, offset, b)
		same(t, schemaAnswer, b)
		same(t, problems, b)
	}))
}

// same decodes b, if it is such a message, and expects the message to survive another round.
func same[T any](t *testing.T, c codec[T], b []byte) {
	t.Helper()
	m, err := c.decode(b)
	if err != nil {
		return
	}
	if again, err := c.decode(c.encode(m)); err != nil || !reflect.DeepEqual(again, m) {
		t.Errorf("%+v became %+v, %v", m, again, err)
	}
}
