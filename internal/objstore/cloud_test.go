package objstore_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"tidewater/internal/objstore"
	"tidewater/internal/objstore/objstoretest"
)

// memClient is a cloud whose lists are as awkward as the real ones may be: they begin with an empty
// page, and each further page has one key.
type memClient struct {
	mem         *objstore.Mem
	ignoreFrom  bool
	lostReplies int
	lists       int
}

func (c *memClient) Put(ctx context.Context, key string, body objstore.Body, _ bool) error {
	content, err := io.ReadAll(body)
	if err == nil {
		err = c.mem.PutIfAbsent(ctx, key, content)
	}
	if c.lostReplies > 0 {
		c.lostReplies--
		return objstore.ErrUnavailable
	}
	return err
}

func (c *memClient) Get(ctx context.Context, key string, offset, length int64) (*http.Response, error) {
	content, err := c.mem.Get(ctx, key, offset, length)
	header := http.Header{"Content-Range": {fmt.Sprintf("bytes %d-", offset)}}
	return &http.Response{Header: header, Body: io.NopCloser(bytes.NewReader(content)), ContentLength: -1}, err
}

func (c *memClient) Head(ctx context.Context, key string) (objstore.Info, error) {
	return c.mem.Head(ctx, key)
}

func (c *memClient) Delete(ctx context.Context, key string) error { return c.mem.Delete(ctx, key) }

func (c *memClient) List(ctx context.Context, prefix, from, token string, _ int) ([]objstore.Info, string, error) {
	if c.lists++; token == "" {
		return nil, " ", nil
	}
	page, err := c.mem.List(ctx, prefix, token, 0)
	for _, o := range page.Objects {
		if o.Key >= from || c.ignoreFrom {
			return []objstore.Info{o}, o.Key, nil
		}
	}
	return nil, "", err
}

func openMemCloud(t *testing.T) (objstore.Store, *memClient) {
	c := &memClient{mem: objstore.NewMem(time.Now)}
	s, err := objstore.OpenCloud(objstore.Config{Scheme: objstore.SchemeGCS, Bucket: "lake", Prefix: "p"},
		func(objstore.Config, *http.Client) (objstore.Client, error) { return c, nil })
	must(t, err)
	return s, c
}

func TestCloudListsFollowShortPages(t *testing.T) {
	s, c := openMemCloud(t)
	for _, key := range []string{"a", "k/1", "k/2", "k/3", "k/4", "z"} {
		must(t, s.PutIfAbsent(t.Context(), key, nil))
	}
	for after, want := range map[string]string{
		"": "k/1 k/2 true", "a": "k/1 k/2 true", "k/1": "k/2 k/3 true", "k/15": "k/2 k/3 true", "k/2": "k/3 k/4 false", "k/4": "false", "l": "false",
	} {
		page, err := s.List(t.Context(), "k/", after, 2)
		must(t, err)
		var got string
		for _, o := range page.Objects {
			got += o.Key + " "
		}
		if got += fmt.Sprint(page.More); got != want {
			t.Errorf("list after %q is %q, want %q", after, got, want)
		}
	}
	// A store that cannot start at a key is refused at its first key. The rest is not read.
	c.ignoreFrom, c.lists = true, 0
	if _, err := s.List(t.Context(), "k/", "k/3", 2); !errors.Is(err, objstore.ErrUnfit) || c.lists != 2 {
		t.Errorf("after %d requests, a list that starts too early returns %v", c.lists, err)
	}
}

func TestProbeRefusesACloudThatIgnoresTheStart(t *testing.T) {
	s, c := openMemCloud(t)
	c.ignoreFrom = true
	if err := objstore.Probe(t.Context(), s, "n"); !errors.Is(err, objstore.ErrUnfit) || !strings.Contains(err.Error(), "ignore start-after") {
		t.Errorf("the probe returns %v", err)
	}
}

// After a lost reply, an object with our bytes is ours, and one with other bytes is not.
func TestCloudWritesSurviveLostReplies(t *testing.T) {
	s, c := openMemCloud(t)
	for key, write := range map[string]func(key, body string) error{
		"bytes": func(key, body string) error { return s.PutIfAbsent(t.Context(), key, []byte(body)) },
		"stream": func(key, body string) error {
			return s.PutStreamIfAbsent(t.Context(), key, objstoretest.StreamOf(t, []byte(body)))
		},
	} {
		c.lostReplies = 1
		must(t, write(key, "ours"))
		c.lostReplies = 1
		if err := write(key, "late"); !errors.Is(err, objstore.ErrExists) {
			t.Errorf("%s over another object returns %v", key, err)
		}
	}
}

const container = "abfss://lake@acme.dfs.core.windows.net"

func TestParseReadsTheClouds(t *testing.T) {
	for _, raw := range []string{"gs://lake", "gs://lake/a/b?endpoint=http%3A%2F%2Fhost", container, container + "/a?endpoint=http%3A%2F%2Fhost%2Facme"} {
		root, _, _ := strings.Cut(raw, "?")
		if c, err := objstore.Parse(raw); err != nil || c.Bucket != "lake" || c.String() != raw || c.Root() != root {
			t.Errorf("%s: %#v, %v", raw, c, err)
		}
	}
	for _, bad := range []string{
		"gs://", "gs://SECRET@lake", "gs://lake?region=r", "gs://lake?endpoint=http://host/path", "abfss://lake", "abfss://acme.dfs.core.windows.net",
		"abfss://lake@acme.blob.core.windows.net", "abfss://lake:SECRET@acme.dfs.core.windows.net", container + "?sig=SECRET",
	} {
		if _, err := objstore.Parse(bad); err == nil || strings.Contains(err.Error(), "SECRET") {
			t.Errorf("%s: %v", bad, err)
		}
	}
}

// A file that a table names in another spelling must not look like an orphan.
func TestKeyOfKnowsTheSpellingsOfTheClouds(t *testing.T) {
	for _, tt := range []struct{ root, location, want string }{
		{"gs://lake", "gs://lake/k", "k"}, {"gs://lake", "gcs://lake/k", "k"}, {"gs://lake", "s3://lake/k", ""},
		{container, container + "/k", "k"}, {container, "abfs://lake@acme.dfs.core.windows.net/k", "k"},
		{container, "wasbs://lake@acme.blob.core.windows.net/k", "k"}, {container, "abfss://lake@other.dfs.core.windows.net/k", ""},
	} {
		if key, ok := objstore.KeyOf(tt.root, tt.location); key != tt.want || ok != (tt.want != "") {
			t.Errorf("%s below %s: %q, %t, want %q", tt.location, tt.root, key, ok, tt.want)
		}
	}
}

// A reader finds the bucket from a table's properties. A catalog cannot make it send its own tokens
// to a host outside the clouds.
func TestPropertiesLeadToTheBucket(t *testing.T) {
	for _, tt := range []struct {
		bucket, endpoint, secret string
		ownTokens                bool
	}{
		{"gs://lake", "", "", true}, {"gs://lake", "https://storage-a.p.googleapis.com", "", true},
		{"gs://lake", "https://googleapis.com.example", "", false}, {"gs://lake", "http://storage.googleapis.com", "", false},
		{container, "", "", true}, {container, "", "sv=1&sig=x", true}, {container, "http://host/acme", "a2V5", false},
		{"abfss://lake@acme.dfs.example", "", "", false},
	} {
		broker, err := objstore.Parse(tt.bucket)
		must(t, err)
		location, err := url.Parse(tt.bucket + "/warehouse/t")
		must(t, err)
		c, err := objstore.CloudOf(location, broker.CloudProperties(tt.endpoint, tt.secret))
		if err != nil || c.Root() != tt.bucket || c.Endpoint != tt.endpoint || c.SecretKey != tt.secret || c.NoOwnTokens == tt.ownTokens {
			t.Errorf("%+v: %#v, %v", tt, c, err)
		}
	}
}
