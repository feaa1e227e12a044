//go:build stores

package storetest

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"strings"
	"sync/atomic"
	"testing"

	"tidewater/internal/objstore"
	"tidewater/internal/objstore/objstoretest"
)

func open(t *testing.T, url, key string) objstore.Store {
	cfg, err := objstore.Parse(url)
	must(t, err)
	cfg.AccessKey, cfg.SecretKey = keys(url, key)
	s, err := objstore.Open(cfg)
	must(t, err)
	return s
}

func TestMinIOPassesTheSuite(t *testing.T) {
	for name, s := range map[string]objstore.Store{
		"path":         open(t, bucket(t, "suite-path"), rootKey),
		"virtual-host": open(t, virtual(bucket(t, "suite-virtual")), rootKey),
		"sse-s3":       open(t, bucket(t, "suite-sse")+"&sse=s3", rootKey),
		"sse-kms":      open(t, bucket(t, "suite-kms")+"&sse=kms&kms-key="+kmsKey, rootKey),
		"object-lock":  open(t, lockedBucket(t, "suite-lock", "s3:DeleteObject"), "suite-lock"),
	} {
		t.Run(name, func(t *testing.T) { objstoretest.Run(t, func(*testing.T) objstore.Store { return s }) })
	}
}

// writes are all ways to create an object.
func writes(t *testing.T, s objstore.Store, body []byte) map[string]func(key string) error {
	return map[string]func(string) error{
		"put":       func(key string) error { return s.Put(t.Context(), key, body) },
		"if-absent": func(key string) error { return s.PutIfAbsent(t.Context(), key, body) },
		"stream":    func(key string) error { return s.PutStreamIfAbsent(t.Context(), key, objstoretest.StreamOf(t, body)) },
	}
}

// MinIO accepts the checksum header, and rejects a body in which the network has changed one bit.
func TestMinIOChecksTheChecksum(t *testing.T) {
	var damage atomic.Bool
	proxy := httptest.NewServer(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.Out.URL.Scheme, r.Out.URL.Host = "http", minioAddr
		if r.In.Method != http.MethodPut {
			return
		}
		if r.In.Header.Get("X-Amz-Checksum-Crc32c") == "" {
			t.Error("a write has no checksum")
		}
		if damage.Load() {
			body, _ := io.ReadAll(r.Out.Body) // a short one fails below, with another error
			body[len(body)/2] ^= 1
			r.Out.Body = io.NopCloser(bytes.NewReader(body))
		}
	}})
	defer proxy.Close()
	s := open(t, strings.Replace(bucket(t, "sums"), "http://"+minioAddr, proxy.URL, 1), rootKey)
	for key, write := range writes(t, s, objstoretest.RandomBytes(2<<20)) {
		damage.Store(true)
		if err := write(key); !errors.Is(err, objstore.ErrUnavailable) || !strings.Contains(err.Error(), "damaged on its way") {
			t.Errorf("%s of a damaged body returns %v", key, err)
		}
		if _, err := s.Head(t.Context(), key); !errors.Is(err, objstore.ErrNotFound) {
			t.Errorf("after %s of a damaged body, a head returns %v", key, err)
		}
		damage.Store(false)
		must(t, write(key))
	}
}

func TestMinIOEncryptsAsRequested(t *testing.T) {
	url := bucket(t, "secrets")
	for options, want := range map[string]string{"sse=s3": `"AES256"`, "sse=kms&kms-key=" + kmsKey: `"arn:aws:kms:` + kmsKey} {
		for name, write := range writes(t, open(t, url+"&"+options, rootKey), []byte("text")) {
			key := name + "-" + options[4:6]
			must(t, write(key))
			if stat := do(t, "mc", "stat", "--json", "m/secrets/some/prefix/"+key); !strings.Contains(stat, want) {
				t.Errorf("%s with %s lacks %s: %s", name, options, want, stat)
			}
		}
	}
	s := open(t, url+"&sse=kms&kms-key=unknown", rootKey)
	if err := s.Put(t.Context(), "plain", []byte("text")); err == nil {
		t.Error("a write with an unknown key succeeded")
	}
}

// MinIO rejects a write over an existing object before it has read the body, and closes the
// connection. The caller must still learn that the object exists, however large the body is.
func TestMinIOReportsThatALargeObjectExists(t *testing.T) {
	s, body := open(t, bucket(t, "large"), rootKey), objstoretest.RandomBytes(32<<20)
	must(t, s.Put(t.Context(), "k", []byte("first")))
	for range 20 {
		if err := s.PutStreamIfAbsent(t.Context(), "k", objstoretest.StreamOf(t, body)); !errors.Is(err, objstore.ErrExists) {
			t.Error(err)
		}
	}
}
