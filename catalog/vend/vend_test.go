package vend

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"tidewater/catalog"
	"tidewater/internal/objstore"
)

const folder = "default/WK-sEwNjbjF5DJ5kiJ3fIw/warehouse/n/t-0123abcd"

func lake(endpoint string) objstore.Config {
	return objstore.Config{Endpoint: endpoint, Bucket: "lake", AccessKey: "key", SecretKey: "secret"}
}

// A session serves one user and one grant for half of its life. While STS fails, it serves until
// just before its end.
func TestSessionsAreCachedAndRenewed(t *testing.T) {
	var calls, minutes atomic.Int64
	var down atomic.Bool
	start := time.Now()
	now := func() time.Time { return start.Add(time.Duration(minutes.Load()) * time.Minute) }
	sts := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if down.Load() || r.FormValue("DurationSeconds") != "3600" || !strings.HasPrefix(r.FormValue("RoleSessionName"), "tidewater-User-") {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		fmt.Fprintf(w, `<AssumeRoleResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/"><AssumeRoleResult><Credentials>`+
			`<SessionToken>%d</SessionToken><Expiration>%s</Expiration></Credentials></AssumeRoleResult></AssumeRoleResponse>`,
			calls.Add(1), now().Add(time.Hour).Format(time.RFC3339))
	}))
	defer sts.Close()
	s, err := NewSessions(SessionsConfig{Bucket: lake(sts.URL), Life: time.Hour, TrustWriters: true, Now: now})
	if err != nil {
		t.Fatal(err)
	}
	read := Grant{Folder: folder}
	for i, tt := range []struct {
		minute int64
		down   bool
		user   string
		grant  Grant
		token  string
	}{
		{0, false, "User:a", read, "1"}, {29, false, "User:a", read, "1"}, {29, false, "User:b", read, "2"},
		{29, false, "User:a", Grant{folder, true}, "3"}, {29, false, "User:a", Grant{Folder: folder + "0"}, "4"},
		{31, false, "User:a", read, "5"}, {85, true, "User:a", read, "5"}, {91, true, "User:a", read, ""}, {91, false, "User:a", read, "6"},
	} {
		minutes.Store(tt.minute)
		down.Store(tt.down)
		session, err := s.For(t.Context(), as(tt.user), tt.grant)
		if got := session.Properties["s3.session-token"]; got != tt.token || errors.Is(err, catalog.ErrUnavailable) != (tt.token == "") {
			t.Errorf("step %d: token %q, %v; want %q", i, got, err, tt.token)
		}
	}
	for _, name := range []string{"", "w/*", "w/?", "w/${aws:username}", "w/../log", "w/", "/w"} {
		if _, err := s.For(t.Context(), as("User:a"), Grant{Folder: name}); !errors.Is(err, catalog.ErrDenied) {
			t.Errorf("a session for the folder %q: %v", name, err)
		}
	}
}

// In AWS, STS and the policy are those of the bucket's region, and a long name fits the policy.
func TestSessionsInAWS(t *testing.T) {
	bucket := lake("")
	bucket.Region = "cn-north-1"
	s, err := NewSessions(SessionsConfig{Bucket: bucket, Role: "arn:aws-cn:iam::1:role/engines"})
	if err != nil {
		t.Fatal(err)
	}
	if got := s.bucket.stsEndpoint(""); got != "https://sts.cn-north-1.amazonaws.com.cn" {
		t.Errorf("STS is at %s", got)
	}
	if policy := s.policy(folder+strings.Repeat("x", 249)+"/", true); len(policy) > 2048 || !strings.Contains(policy, `"arn:aws-cn:s3:::lake"`) {
		t.Errorf("the policy has %d bytes: %s", len(policy), policy)
	}
}

// A signature is for the bucket's own host, in the one style that the store expects.
func TestOnlyTheBucketsAddressIsSigned(t *testing.T) {
	virtual := lake("https://s3.example")
	virtual.VirtualHost = true
	all := []string{"https://s3.example/lake/", "https://lake.s3.example/", "https://s3.example:443/lake/", "https://s3.amazonaws.com/lake/",
		"https://s3.us-east-1.amazonaws.com/lake/", "http://s3.example/lake/", "https://s3.example/lake2/", "https://other.s3.example/lake/",
		"https://s3.example@evil.example/lake/", "https://s3.example/lake", "/lake/"}
	for want, cfg := range map[string]SignerConfig{
		"[0 2]": {Bucket: lake("https://s3.example")}, "[1]": {Bucket: virtual}, "[3 4]": {Bucket: lake("")},
		"[5]": {Bucket: virtual, Endpoint: "http://s3.example:80"},
	} {
		cfg.Now = time.Now
		s, err := NewSigner(cfg)
		if err != nil {
			t.Fatal(err)
		}
		var signed []int
		for i, base := range all {
			if _, err := s.Sign(t.Context(), Grant{Folder: folder}, Request{Method: "GET", URI: base + folder + "/data/x"}); err == nil {
				signed = append(signed, i)
			}
		}
		if fmt.Sprint(signed) != want {
			t.Errorf("signed %v, want %s", signed, want)
		}
	}
}

// These requests change nothing in the development store, so vendtest cannot judge them.
func TestCallsAndHeadersOutsideTheListAreRefused(t *testing.T) {
	s, err := NewSigner(SignerConfig{Bucket: lake("https://s3.example")})
	if err != nil {
		t.Fatal(err)
	}
	check := func(r Request) error {
		op, err := s.parse(r)
		if err != nil {
			return err
		}
		return rules{bucket: "lake", prefix: "t/", write: true}.check(op)
	}
	const bucket, file = "https://s3.example/lake", "https://s3.example/lake/t/x"
	header := func(name string, values ...string) Request {
		return Request{Method: "PUT", URI: file, Headers: map[string][]string{name: values}}
	}
	list := func(objects string) Request {
		return Request{Method: "POST", URI: bucket + "?delete", Body: `<?xml version="1.0"?><Delete xmlns="n">` + objects + "</Delete>"}
	}
	const own = "<Object><Key>t/x</Key></Object>"
	for _, r := range []Request{header("x-amz-copy-source", "/lake/t/y"), header("x-amz-checksum-crc32", "AAAA"), list(own + "<Quiet>true</Quiet>"),
		{Method: "PUT", URI: file + "/path=..%252Fa;b/y"}} { // Iceberg escapes a partition value in the key
		if err := check(r); err != nil {
			t.Errorf("%v: %v", r, err)
		}
	}
	for _, r := range []Request{
		{Method: "PUT", URI: file + "?acl"}, {Method: "PUT", URI: file + "?retention"}, {Method: "DELETE", URI: file + "?versionId=1"},
		{Method: "POST", URI: file + "?select"}, {Method: "POST", URI: file}, {Method: "GET uploadId", URI: file}, {Method: "PUT", URI: file + "?a;acl"},
		{Method: "PUT", URI: file + "?partNumber+uploadId"}, {Method: "PUT", URI: file + ".METADATA.JSON"}, {Method: "PUT", URI: bucket + "?policy"},
		{Method: "GET", URI: bucket + "?uploads&prefix=t/"}, {Method: "POST", URI: bucket}, {Method: "DELETE", URI: bucket + "/t/metadata"},
		{Method: "GET", URI: bucket + "/t/..;a/log"}, {Method: "GET", URI: bucket + "/t/%252e%252E/log"}, {Method: "GET", URI: bucket + "/t/..%252Flog"},
		header("x-amz-storage-class", "GLACIER"),
		header("x-amz-acl", "public-read"), header("X-Amz-Grant-Read", "id=1"), header("x-amz-tagging", "a=b"), header("x-amz-date", "20990101T000000Z"),
		header("x-amz-object-lock-legal-hold", "ON"), header("x-amz-rename-source", "/lake/log"), header("x-amz-te"),
		header("x-amz-server-side-encryption-aws-kms-key-id", "other"), header("x-amz-checksum-a:1\nx-amz-copy-source", "lake/log"),
		header("x-amz-copy-source", "lake/t/y", "lake/log"), header("x-amz-copy-source", "lake/t/y?versionId=1"), header("x-amz-copy-source", "other/t/y"),
		list(""), list(strings.Repeat(own, 1001)), list("<Object><Key>t/x</Key><VersionId>1</VersionId></Object>"),
		list("<Object><Key>t/<!-- -->x</Key></Object>"), list("<Object><Key>t/<?a?>x</Key></Object>"), list("<Object><Key>t/&#46;./log</Key></Object>"),
		list(own + "</Delete><Delete><Object><Key>log</Key></Object>"), list(own + "<Object><Key>"),
	} {
		if check(r) == nil {
			t.Errorf("%.200v is allowed", r)
		}
	}
}

func TestRequestsThatExpandAreNotParsed(t *testing.T) {
	r := rules{prefix: "t/", write: true}
	for attributes, allowed := range map[int]bool{1: true, deleteQuotesMax: false} {
		err := r.checkDeletes("<Delete" + strings.Repeat(` a=""`, attributes) + "><Object><Key>t/x</Key></Object></Delete>")
		if (err == nil) != allowed {
			t.Errorf("%d attributes: %v", attributes, err)
		}
	}
	if r.checkKey("t/"+strings.Repeat("a/", keyBytesMax), false) == nil {
		t.Error("a long key is accepted")
	}
	if _, err := new(Signer).parse(Request{URI: "/?" + strings.Repeat("a&", uriBytesMax)}); err == nil {
		t.Error("a long URI is accepted")
	}
}
