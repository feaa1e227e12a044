package groups

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/semaphore"

	"tidewater/broker/cluster"
	"tidewater/broker/coordinatorhost"
	"tidewater/internal/record"
	"tidewater/link/source"
)

// sizedSource is a broker that has, for each group, the size of its offsets in bytes.
type sizedSource map[string]int

func (s sizedSource) serve(conn net.Conn) {
	defer conn.Close()
	for size := uint32(0); binary.Read(conn, binary.BigEndian, &size) == nil; {
		r := kbin.Reader{Src: make([]byte, size)}
		if _, err := io.ReadFull(conn, r.Src); err != nil {
			return
		}
		req := kmsg.RequestForKey(r.Int16())
		req.SetVersion(r.Int16())
		out := slices.Clone(r.Span(4))
		r.NullableString()          // the client id
		_ = req.ReadFrom(r.Src[1:]) // after the tags
		if req.Key() != kmsg.ApiVersions.Int16() {
			out = append(out, 0) // no tags
		}
		resp, bytes := s.answer(req, conn.LocalAddr().(*net.TCPAddr).Port)
		if out = resp.AppendTo(out); bytes <= source.ResponseBytesMax { // a larger response is refused unread
			bytes = len(out)
		}
		_, _ = conn.Write(append(binary.BigEndian.AppendUint32(nil, uint32(bytes)), out...))
	}
}

func (s sizedSource) answer(req kmsg.Request, port int) (resp kmsg.Response, bytes int) {
	resp = req.ResponseKind()
	switch r := resp.(type) {
	case *kmsg.ApiVersionsResponse:
		for _, key := range []kmsg.Key{kmsg.ApiVersions, kmsg.Metadata, kmsg.ListGroups, kmsg.OffsetFetch} {
			r.ApiKeys = append(r.ApiKeys, kmsg.ApiVersionsResponseApiKey{ApiKey: key.Int16(), MaxVersion: key.Request().MaxVersion()})
		}
	case *kmsg.MetadataResponse:
		r.Brokers = []kmsg.MetadataResponseBroker{{Host: "127.0.0.1", Port: int32(port)}}
	case *kmsg.ListGroupsResponse:
		for id := range s {
			r.Groups = append(r.Groups, kmsg.ListGroupsResponseGroup{Group: id})
		}
	case *kmsg.OffsetFetchResponse:
		for _, g := range req.(*kmsg.OffsetFetchRequest).Groups {
			r.Groups, bytes = append(r.Groups, kmsg.OffsetFetchResponseGroup{Group: g.Group}), bytes+s[g.Group]
		}
	}
	return resp, bytes
}

func (s sizedSource) listen(t *testing.T) source.Config {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			go s.serve(conn)
		}
	}()
	return source.Config{Brokers: []string{listener.Addr().String()}}
}

func passOver(t *testing.T, s sizedSource) *pass {
	view := func() *cluster.View { return new(cluster.View) }
	host, err := coordinatorhost.Open(coordinatorhost.Config{Running: t.Context(), Log: slog.Default(), View: view,
		Past: func(string) func(int32) record.Offset { return nil }, ProducerID: func(context.Context) (int64, error) { return 0, nil }})
	if err != nil {
		t.Fatal(err)
	}
	from, err := source.Open(s.listen(t))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(from.Close)
	f := &follower{Config: Config{View: view, Coordinators: host}, link: new(cluster.Link), from: from, live: t.Context(), turn: semaphore.NewWeighted(1)}
	return f.newPass()
}

func TestGroupWithoutMemoryFailsThePass(t *testing.T) {
	p := passOver(t, sizedSource{})
	p.settle("victim", nil, kerr.GroupMaxSizeReached)
	if err := p.run(t.Context(), func(string) bool { return true }); p.settled["victim"] || err == nil || !strings.Contains(err.Error(), "victim") {
		t.Errorf("settled: %v; error: %v", p.settled, err)
	}
}

// A group that is too large alone must cause an error, because a cutover ignores the Report.
func TestLargeGroupsDoNotStopOthers(t *testing.T) {
	for _, huge := range []bool{false, true} {
		s := sizedSource{}
		for n := range 2 * groupsAtOnce {
			s[fmt.Sprint(n)] = 4 << 20
		}
		if huge {
			s["huge"] = source.ResponseBytesMax + 1
		}
		p := passOver(t, s)
		err := p.run(t.Context(), func(string) bool { return true })
		if len(p.settled) != 2*groupsAtOnce || p.settled["huge"] || (err != nil) != huge || huge && !strings.Contains(err.Error(), "huge") {
			t.Errorf("huge is %v: %d groups are copied, %v", huge, len(p.settled), err)
		}
	}
}
