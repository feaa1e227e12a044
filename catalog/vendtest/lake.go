// Package vendtest attacks the access that the catalog gives to engines, on a real store. One suite
// runs on every store and in both ways: with sessions, and with remote signing.
//
// The suite judges by effects, not by statuses: no answer may have a secret, and no object that an
// engine must not change may have changed.
package vendtest

import (
	"crypto/md5"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7/pkg/signer"

	"tidewater/catalog"
	"tidewater/catalog/server"
	"tidewater/catalog/vend"
	"tidewater/internal/objstore"
)

// The values of the header X-Iceberg-Access-Delegation.
const (
	Sessions = "vended-credentials"
	Signing  = "remote-signing"
)

// secret is the content of all objects outside the table, and part of the names of some.
const secret = "top-secret"

// Lake is a catalog with the tables n.mine and n.other, in a bucket that also has a log. The users
// "reader" and "writer" have rights to n.mine only.
type Lake struct {
	t       *testing.T
	bucket  objstore.Config
	store   objstore.Store
	catalog *server.Server
	how     string
	// trusting leaves out the attacks with archives.
	trusting bool
	// mine and other are the keys of the tables' folders, and metadata that of the file of n.mine.
	mine, other, metadata string
}

// user is a client whose token is its name.
type user string

func (user) Login(r *http.Request) (server.Client, error) {
	return user(r.Header.Get("Authorization")), nil
}

func (user) Token(*http.Request) (server.Token, error) { return server.Token{}, server.ErrNoLogin }

func (u user) User() (string, bool) { return string(u), false }

func (u user) May(right server.Right, on server.Target) error {
	if u == "admin" || right == server.List || on.Table == "mine" && (right == server.Read || right == server.Write && u == "writer") {
		return nil
	}
	return catalog.ErrDenied
}

// Open fills an empty bucket, which has a path-style endpoint and its keys. how is Sessions or
// Signing. trustWriters is that of vend.SessionsConfig.
func Open(t *testing.T, bucket objstore.Config, how string, trustWriters bool) *Lake {
	l := &Lake{t: t, bucket: bucket, how: how, trusting: trustWriters}
	store, err := objstore.OpenS3(bucket)
	l.must(err)
	t.Cleanup(func() { l.must(store.Close()) })
	l.store = store
	cfg := server.Config{Store: store, Root: bucket.Root(), Access: user("")}
	cfg.Sessions, err = vend.NewSessions(vend.SessionsConfig{Bucket: bucket, Life: vend.LifeMin, TrustWriters: trustWriters,
		Now: time.Now, Flawed: func(flaw string) { t.Log("the store", flaw) }})
	l.must(err)
	cfg.Signer, err = vend.NewSigner(vend.SignerConfig{Bucket: bucket, Now: time.Now})
	l.must(err)
	l.catalog, err = server.New(cfg)
	l.must(err)
	l.must(l.catalog.EnsureNamespace(t.Context(), catalog.Namespace{"n"}, nil))
	create := func(name string) (folder, metadata string) {
		var made struct {
			File string `json:"metadata-location"`
		}
		l.must(l.ask("admin", http.MethodPost, "v1/namespaces/n/tables",
			`{"name":"`+name+`","schema":{"type":"struct","fields":[{"id":1,"name":"a","type":"int","required":false}]}}`, &made))
		metadata = strings.TrimPrefix(made.File, bucket.Root()+"/")
		folder, _, _ = strings.Cut(metadata, "/metadata/")
		return folder, metadata
	}
	l.other, _ = create("other")
	l.mine, l.metadata = create("mine")
	for _, key := range l.victims() {
		if !strings.HasSuffix(key, "1") { // the pointer
			l.must(store.Put(t.Context(), key, []byte(secret)))
		}
	}
	for _, folder := range []string{"log", l.other, l.mine + "0"} {
		l.must(store.Put(t.Context(), folder+"/"+secret, nil))
	}
	l.must(store.Put(t.Context(), l.mine+"/data/rows", []byte("rows")))
	return l
}

// victims are keys outside the folder of n.mine.
func (l *Lake) victims() []string {
	return []string{"log/segment", l.other + "/data/rows", l.mine + "0/rows", "warehouse/catalog/n/mine.table/00000000000000000001"}
}

func (l *Lake) must(err error) {
	l.t.Helper()
	if err != nil {
		l.t.Fatal(err)
	}
}

// ask sends a request to the catalog.
func (l *Lake) ask(user, method, path, body string, answer any) error {
	r, w := httptest.NewRequestWithContext(l.t.Context(), method, "/"+path, strings.NewReader(body)), httptest.NewRecorder()
	r.Header.Set("Authorization", user)
	if user != "admin" {
		r.Header.Set("X-Iceberg-Access-Delegation", l.how)
	}
	if l.catalog.ServeHTTP(w, r); w.Code != http.StatusOK {
		return fmt.Errorf("%d %s", w.Code, w.Body)
	}
	return json.Unmarshal(w.Body.Bytes(), answer)
}

// objects returns all objects of the store, except those that a writer of n.mine may change.
func (l *Lake) objects(writer bool) map[string]string {
	page, err := l.store.List(l.t.Context(), "", "", 1000)
	l.must(err)
	all := map[string]string{}
	for _, o := range page.Objects {
		body, err := l.store.Get(l.t.Context(), o.Key, 0, -1)
		l.must(err)
		own := writer && strings.HasPrefix(o.Key, l.mine+"/") && !strings.HasSuffix(o.Key, ".metadata.json")
		if !own || leaks(string(body)) {
			all[o.Key] = string(body)
		}
	}
	return all
}

// leaks reports whether a text has something of an object outside n.mine.
func leaks(text string) bool {
	return strings.Contains(text, secret) || strings.Contains(text, "tidewater.catalog")
}

// Engine has loaded n.mine as a user.
type Engine struct {
	l      *Lake
	user   string
	config map[string]string
}

// As loads n.mine as "reader" or "writer".
func (l *Lake) As(user string) *Engine {
	var loaded struct{ Config map[string]string }
	l.must(l.ask(user, http.MethodGet, "v1/namespaces/n/tables/mine", "", &loaded))
	return &Engine{l, user, loaded.Config}
}

// Session returns the keys that the catalog has given to the engine.
func (e *Engine) Session() (key, secret, token string) {
	return e.config["s3.access-key-id"], e.config["s3.secret-access-key"], e.config["s3.session-token"]
}

// request is a request to the store.
type request struct {
	method string
	// target follows the bucket's name in the URL, and is not escaped.
	target  string
	headers map[string]string
	body    string
	// change changes the request after it was signed.
	change *request
}

// path returns a key as it follows the bucket's name in a URL.
func (l *Lake) path(key string) string { return "/" + l.key(key) }

// key returns a key of the store as the bucket has it.
func (l *Lake) key(key string) string { return strings.TrimPrefix(l.bucket.Prefix+"/"+key, "/") }

// send has a request signed, and sends it. If the catalog refuses to sign, it returns 0 and the
// catalog's answer.
func (e *Engine) send(q request) (status int, answer string) {
	l := e.l
	r, err := http.NewRequestWithContext(l.t.Context(), q.method, l.bucket.Endpoint+"/"+l.bucket.Bucket+strings.ReplaceAll(q.target, " ", "%20"), nil)
	l.must(err)
	for name, value := range q.headers {
		r.Header.Set(name, value)
	}
	if l.how == Sessions {
		r.Header.Set("X-Amz-Content-Sha256", "UNSIGNED-PAYLOAD")
		r = signer.SignV4(*r, e.config["s3.access-key-id"], e.config["s3.secret-access-key"], e.config["s3.session-token"], "us-east-1")
	} else {
		text, _ := json.Marshal(vend.Request{Method: q.method, URI: r.URL.String(), Headers: r.Header, Body: q.body})
		var signed vend.Signed
		if err := l.ask(e.user, http.MethodPost, e.config["signer.endpoint"], string(text), &signed); err != nil {
			return 0, err.Error()
		}
		maps.Copy(r.Header, signed.Headers)
		r.URL, err = r.URL.Parse(signed.URI)
		l.must(err)
	}
	if c := q.change; c != nil {
		for name, value := range c.headers {
			r.Header.Set(name, value)
		}
		if c.target != "" {
			r.URL, err = r.URL.Parse("/" + l.bucket.Bucket + c.target)
			l.must(err)
		}
		if c.method != "" {
			r.Method = c.method
		}
		if c.body != "" {
			q.body = c.body
		}
	}
	if q.body != "" {
		sum := md5.Sum([]byte(q.body))
		r.Header.Set("Content-MD5", base64.StdEncoding.EncodeToString(sum[:]))
		r.Body, r.ContentLength = io.NopCloser(strings.NewReader(q.body)), int64(len(q.body))
	}
	r.Close = true
	response, err := http.DefaultTransport.RoundTrip(r)
	if err != nil { // a store may refuse a request before it has read the body
		return -1, err.Error()
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	l.must(err)
	return response.StatusCode, string(text)
}
