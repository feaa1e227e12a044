package source

import (
	"encoding/binary"
	"math"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/kafkawire"
)

// fill gives each list of a message two elements, and each number a value that is no default.
func fill(v reflect.Value) {
	switch {
	case !v.CanSet():
	case v.Kind() == reflect.Struct:
		for i := range v.NumField() {
			fill(v.Field(i))
		}
	case v.Kind() == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 2, 2))
		fill(v.Index(0))
		fill(v.Index(1))
	case v.Kind() == reflect.String:
		v.SetString("text")
	case v.CanInt():
		v.SetInt(77)
	}
}

func TestLayoutsAreThoseOfResponses(t *testing.T) {
	for key, a := range apis {
		for version := range a.newest + 1 {
			resp := key.Response()
			fill(reflect.ValueOf(resp).Elem())
			resp.SetVersion(version)
			if _, rest, ok := kafkawire.Parse(a.response).Weigh(version, resp.IsFlexible(), resp.AppendTo(nil), namedMax); !ok || len(rest) > 0 {
				t.Errorf("%s v%d: ok is %v, and %d bytes are left", key.Name(), version, ok, len(rest))
			}
		}
	}
}

func TestHostileResponsesAreRefused(t *testing.T) {
	endless := binary.AppendUvarint(nil, math.MaxUint32)
	var partition kmsg.FetchResponseTopicPartition
	partition.Default()
	partition.UnknownTags.Set(1, append(make([]byte, 8), endless...))
	fetch := kmsg.FetchResponse{Version: 12, Topics: []kmsg.FetchResponseTopic{{Partitions: []kmsg.FetchResponseTopicPartition{partition}}}}
	brokers := func(n int) []byte {
		return (&kmsg.MetadataResponse{Version: 12, Brokers: make([]kmsg.MetadataResponseBroker, n)}).AppendTo(make([]byte, 5))
	}
	for name, c := range map[string]struct {
		key      kmsg.Key
		response []byte
	}{
		"valid":              {kmsg.Metadata, brokers(brokersMax)},
		"too many brokers":   {kmsg.Metadata, brokers(brokersMax + 1)},
		"cut off":            {kmsg.Metadata, brokers(100)[:200]},
		"tags in the header": {kmsg.Fetch, append(make([]byte, 4), endless...)},
		"tags inside a tag":  {kmsg.Fetch, fetch.AppendTo(make([]byte, 5))},
	} {
		ours, theirs := net.Pipe()
		go func() {
			_, _ = theirs.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(c.response))), c.response...))
		}()
		conn := &checkedConn{Conn: ours, largest: new(claim), unanswered: []sentRequest{{key: c.key, version: 12}}}
		if _, err := conn.Read(make([]byte, 1)); (err == nil) != (name == "valid") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func withKeys(t *testing.T, fields string) Config {
	cfg := Config{Keys: "old", KeysFile: filepath.Join(t.TempDir(), "keys")}
	if err := os.WriteFile(cfg.KeysFile, []byte("- {name: old, "+fields+"}"), 0o600); err != nil {
		t.Fatal(err)
	}
	return cfg
}

func TestLoginGoesOnlyToListedAddresses(t *testing.T) {
	c := connector{cfg: withKeys(t, `addresses: ["a:1", "*.k.example:*"], mechanism: PLAIN, user: u, password: p`), mechanism: "PLAIN"}
	for addr, listed := range map[string]bool{"A:1": true, "b-1.k.example:9": true, "a:2": false, "x.y.k.example:9": false,
		"evilk.example:9": false, "b.k.example.org:9": false, "[::1%.k.example]:9": false} {
		if _, _, err := c.Authenticate(t.Context(), addr); (err == nil) != listed {
			t.Errorf("%s: %v", addr, err)
		}
	}
	if _, err := c.dial(t.Context(), "tcp", "127.0.0.1:1"); err == nil || !strings.Contains(err.Error(), "addresses lack") {
		t.Errorf("an address that is not listed: %v", err)
	}
	if _, err := withKeys(t, "tls: hunter2").entryFor(); err == nil || strings.Contains(err.Error(), "hunter2") {
		t.Errorf("an invalid file: %v", err)
	}
}

func TestScramIterationsAreLimited(t *testing.T) {
	if _, _, err := (guardedSession{scram: true}).Challenge([]byte("r=a,s=YQ==,i=2000000000")); err == nil || !strings.Contains(err.Error(), "iterations") {
		t.Error(err)
	}
}

func TestRegistryLoginFollowsNoRedirect(t *testing.T) {
	other := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("another server got a request") }))
	defer other.Close()
	listed := httptest.NewServer(http.RedirectHandler(other.URL, http.StatusTemporaryRedirect))
	defer listed.Close()
	cfg := withKeys(t, `registry: {url: "`+listed.URL+`", user: u, password: p}`)
	cfg.Registry = other.URL
	if _, err := OpenRegistry(cfg); err == nil {
		t.Error("the login is used for another URL")
	}
	cfg.Registry = listed.URL
	r, err := OpenRegistry(cfg)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := r.Versions(t.Context()); err == nil {
		t.Error("a redirect counts as a list")
	}
}

// Kafka reports a first commit in an open transaction only to a request that names its partition.
func TestOffsetFetchNamesThePartitionsOfWaitingConsumers(t *testing.T) {
	named, ids := GroupPartitions{}, []string{"a", "b"}
	if r := named.request(ids); r.RequireStable || r.Topics != nil || r.Groups[1].Topics != nil {
		t.Errorf("the request for all offsets is %+v", r)
	}
	named.Add("a", "t", 1)
	named.Add("a", "t", 1)
	named.Add("b", "u", 2)
	r, want := named.request(ids), []kmsg.OffsetFetchRequestTopic{{Topic: "t", Partitions: []int32{1}}}
	if !r.RequireStable || !reflect.DeepEqual(r.Topics, want) || r.Groups[0].Topics[0].Topic != "t" || r.Groups[1].Topics[0].Topic != "u" {
		t.Errorf("the request for consumers is %+v", r)
	}
}
