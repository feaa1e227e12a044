package source

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestLargeResponsesAreRefusedUnread(t *testing.T) {
	for _, c := range []struct {
		key  kmsg.Key
		size uint32
		want string
	}{
		{kmsg.Fetch, ResponseBytesMax + 1, ErrTooLarge.Error()}, {kmsg.ApiVersions, ResponseBytesMax + 1, "TLS"}, {kmsg.ListOffsets, 1 << 20, "too much"},
		{kmsg.Metadata, 1 << 20, "no memory"}, {kmsg.Metadata, smallBytesMax, "EOF"},
	} {
		ours, theirs := net.Pipe()
		go func() {
			_ = binary.Write(theirs, binary.BigEndian, c.size)
			theirs.Close()
		}()
		conn := &checkedConn{Conn: ours, unanswered: []sentRequest{{key: c.key}}, admit: func(int) (func(), error) { return nil, errors.New("no memory") }}
		if _, err := conn.Read(make([]byte, 1)); !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

// answerNonsense is a broker whose metadata is well-formed, but contradicts itself.
func answerNonsense(conn net.Conn) {
	defer conn.Close()
	self := kmsg.MetadataResponseBroker{Host: "127.0.0.1", Port: int32(conn.LocalAddr().(*net.TCPAddr).Port)}
	negative := self
	negative.NodeID = math.MinInt32
	topic := kmsg.MetadataResponseTopic{Topic: kmsg.StringPtr("t"), Partitions: []kmsg.MetadataResponseTopicPartition{
		{}, {}, {Partition: -5}, {Partition: math.MaxInt32, Leader: 9}, {Partition: 1, Leader: math.MinInt32}}}
	answers := map[kmsg.Key]kmsg.Response{
		kmsg.ApiVersions: &kmsg.ApiVersionsResponse{ApiKeys: []kmsg.ApiVersionsResponseApiKey{
			{ApiKey: -1}, {ApiKey: 2, MaxVersion: 6}, {ApiKey: 3, MaxVersion: 12}, {ApiKey: 18, MaxVersion: 3}}},
		kmsg.Metadata: &kmsg.MetadataResponse{ControllerID: 9,
			Brokers: []kmsg.MetadataResponseBroker{self, self, negative}, Topics: []kmsg.MetadataResponseTopic{{}, topic, topic}},
		kmsg.ListOffsets: &kmsg.ListOffsetsResponse{Topics: []kmsg.ListOffsetsResponseTopic{
			{Topic: "unasked", Partitions: []kmsg.ListOffsetsResponseTopicPartition{{Partition: -1}}}}},
	}
	for size := uint32(0); binary.Read(conn, binary.BigEndian, &size) == nil; {
		req := make([]byte, size)
		if _, err := io.ReadFull(conn, req); err != nil {
			return
		}
		key, out := kmsg.Key(req[1]), req[4:8]
		if answers[key].SetVersion(int16(req[3])); key != kmsg.ApiVersions {
			out = append(out, 0) // no tags
		}
		out = answers[key].AppendTo(out)
		_, _ = conn.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(out))), out...))
	}
}

func nonsenseSource(t *testing.T) *Client {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			go answerNonsense(conn)
		}
	}()
	c, err := Open(Config{Brokers: []string{listener.Addr().String()}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// A broker cannot recover from a panic in a goroutine of franz-go, so each version must pass this.
func TestNonsenseMetadataCausesNoPanic(t *testing.T) {
	if ends, err := nonsenseSource(t).Admin.ListEndOffsets(t.Context(), "t"); err == nil || ends["unasked"] == nil {
		t.Errorf("got %v, %v; want the answer of one broker, and errors for the others", ends, err)
	}
}

func TestTopicsComeOnlyFromTheLinkedCluster(t *testing.T) {
	c := nonsenseSource(t)
	for cluster, want := range map[string]int{"": 1, "other": 0} {
		if topics, err := c.Topics(t.Context(), cluster, nil); len(topics) != want || (err == nil) != (want > 0) {
			t.Errorf("cluster %q: %v, %v", cluster, topics, err)
		}
	}
}

func TestDecodedResponsesCountWhileTheyAreKept(t *testing.T) {
	used := 0
	admit := func(bytes int) (func(), error) {
		if used+bytes > 2500*namedBytes {
			return nil, errors.New("no memory")
		}
		used += bytes
		return func() { used -= bytes }, nil
	}
	largest := &claim{admit: admit}
	receive := func(resp kmsg.Response) (net.Conn, error) {
		ours, theirs := net.Pipe()
		body := resp.AppendTo(make([]byte, 4))
		go func() { _, _ = theirs.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(body))), body...)) }()
		conn := &checkedConn{Conn: ours, last: claim{admit: admit}, largest: largest,
			unanswered: []sentRequest{{key: kmsg.Key(resp.Key()), version: resp.GetVersion()}}}
		_, err := conn.Read(make([]byte, 1))
		return conn, err
	}
	for range 3 { // each replaces the one before
		conn, err := receive(&kmsg.MetadataResponse{Version: 4, Topics: make([]kmsg.MetadataResponseTopic, 1000)})
		if conn.Close(); err != nil || used < 1000*namedBytes {
			t.Fatalf("cached metadata counts as %d bytes: %v", used, err)
		}
	}
	groups := &kmsg.ListGroupsResponse{Groups: make([]kmsg.ListGroupsResponseGroup, 1000)}
	first, err := receive(groups)
	if _, refusal := receive(groups); err != nil || fmt.Sprint(refusal) != "no memory" {
		t.Errorf("the responses of two brokers: %v, and %v", err, refusal)
	}
	first.Close()
	if largest.release(true); used != 0 {
		t.Errorf("%d bytes stay reserved", used)
	}
}

func TestTooManyOffsetsAreTooLarge(t *testing.T) {
	noMemory := func(int) (func(), error) { return nil, errors.New("no memory") }
	for topics, admit := range map[int]Admit{namedMax + 1: nil, 1000: noMemory} {
		// Version 0 has a correlation id and the topics. An empty topic is six zeros.
		body := append(binary.BigEndian.AppendUint32(make([]byte, 4), uint32(topics)), make([]byte, 6*topics)...)
		ours, theirs := net.Pipe()
		go func() { _, _ = theirs.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(body))), body...)) }()
		conn := &checkedConn{Conn: ours, last: claim{admit: admit}, unanswered: []sentRequest{{key: kmsg.OffsetFetch}}}
		if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, ErrTooLarge) {
			t.Errorf("%d topics: %v", topics, err)
		}
	}
}
