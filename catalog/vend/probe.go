package vend

import (
	"archive/tar"
	"cmp"
	"context"
	"crypto/md5"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"path"
	"strings"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
	"golang.org/x/sync/singleflight"

	"tidewater/catalog"
)

// On some stores, the right to write one object opens the whole bucket. These attacks are known:
//
//	with a signature   add the header X-Amz-Copy-Source to a PUT   copies any object into the folder
//	with a signature   send another body with POST ?delete         deletes any object
//	with a session     PUT an archive that the store unpacks       overwrites any object
//
// Amazon's S3 allows none of them. MinIO allows the first, and its releases up to January 2025 the
// last. So the broker tries them itself, on objects of its own, before it lets an engine write.

const (
	// probeValidFor is how long the result of a probe counts. The store may be replaced or upgraded.
	probeValidFor = 10 * time.Minute
	// probeKeptFor is how long that result still counts while new probes fail.
	probeKeptFor = LifeMax
	// probeFolder has the objects of probes, in the warehouse. No grant has a folder with a dot, so no
	// engine can change a result. Nor does a user choose any part of these keys: a store refuses a key
	// that is too long, and that answer would count for all users.
	probeFolder = ".probe"
)

// probe keeps the result of the attacks on a store.
type probe struct {
	now    func() time.Time
	prefix string // of its keys
	shared singleflight.Group
	last   atomic.Pointer[verdict]
}

type verdict struct {
	at, repeatAt time.Time
	flaw         string
}

func newProbe(b bucket, warehouse string, now func() time.Time) *probe {
	return &probe{now: now, prefix: path.Join(b.Prefix, cmp.Or(warehouse, "warehouse"), probeFolder) + "/"}
}

// probeFunc tries attacks on keys that begin with base. It returns the flaw of the store, or "".
type probeFunc func(ctx context.Context, base string) (flaw string, _ error)

// flaw returns the result of an attack, and runs it if that is too old.
func (p *probe) flaw(ctx context.Context, run probeFunc) (string, error) {
	last, now := p.last.Load(), p.now()
	known := last != nil && now.Sub(last.at) < probeKeptFor
	// One request repeats the probe. The others use the last result, also for a while after a failure.
	if known && (now.Before(last.repeatAt) || !p.last.CompareAndSwap(last, &verdict{last.at, now.Add(retryPause), last.flaw})) {
		return last.flaw, nil
	}
	flaw, err, _ := p.shared.Do("", func() (any, error) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), requestTimeout)
		defer cancel()
		flaw, err := run(ctx, p.prefix+rand.Text())
		if now := p.now(); err == nil {
			p.last.Store(&verdict{now, now.Add(probeValidFor), flaw})
		}
		return flaw, err
	})
	switch {
	case err == nil:
		return flaw.(string), nil
	case known:
		return last.flaw, nil
	}
	if !errors.Is(err, catalog.ErrUnavailable) {
		err = fmt.Errorf("%w: %s", catalog.ErrUnavailable, err.Error())
	}
	return "", fmt.Errorf("test whether the store keeps writers in their folder: %w", err)
}

// recentFlaw returns the flaw for which a writer was refused lately, or "".
func (p *probe) recentFlaw() string {
	if last := p.last.Load(); last != nil && p.now().Sub(last.at) < probeValidFor+reportedFor {
		return last.flaw
	}
	return ""
}

// changeSigned sends each request as it was signed, and then changed. The first answer shows that
// the change is the reason for a refusal. The objects do not exist, so nothing is written.
func (b bucket) changeSigned(ctx context.Context, base string) (flaw string, _ error) {
	keys, err := b.ownKeys(ctx)
	if err != nil {
		return "", err
	}
	refused := func(status int) bool { return status == http.StatusBadRequest || status == http.StatusForbidden }
	source := http.Header{copyHeader: {b.Bucket + "/" + base + "-source"}}
	honest, err1 := b.send(ctx, keys, operation{method: http.MethodPut, key: base, headers: source}, nil, "")
	changed, err2 := b.send(ctx, keys, operation{method: http.MethodPut, key: base}, source, "")
	if err := errors.Join(err1, err2); err != nil {
		return "", err
	}
	if honest != http.StatusNotFound || !refused(changed) {
		return fmt.Sprintf("does not refuse a header that is not signed (status %d, and %d if it is signed)", changed, honest), nil
	}

	list := func(key string) string { return "<Delete><Object><Key>" + escapeXML(key) + "</Key></Object></Delete>" }
	remove := operation{method: http.MethodPost, query: url.Values{"delete": {""}}, body: list(base)}
	honest, err1 = b.send(ctx, keys, remove, nil, remove.body)
	changed, err2 = b.send(ctx, keys, remove, nil, list(base+"-other"))
	if err := errors.Join(err1, err2); err != nil {
		return "", err
	}
	// If the broker itself may not delete, no signature of it can.
	if honest != http.StatusOK && honest != http.StatusForbidden || !refused(changed) {
		return fmt.Sprintf("does not refuse a body that is not signed (status %d, and %d if it is signed)", changed, honest), nil
	}
	return "", nil
}

var escapeXML = strings.NewReplacer("&", "&amp;", "<", "&lt;").Replace

// unpackOutside uses a session for one folder to write an archive with a file outside that folder.
func (s *Sessions) unpackOutside(ctx context.Context, base string) (flaw string, _ error) {
	b, inside, outside := s.bucket, base+"/archive", base+"-outside"
	own, err := b.ownKeys(ctx)
	if err != nil {
		return "", err
	}
	keys, err := s.assumeRole(ctx, "probe", s.policy(base+"/", true))
	if err != nil {
		return "", err
	}
	var archive strings.Builder
	w := tar.NewWriter(&archive)
	if err := errors.Join(w.WriteHeader(&tar.Header{Name: outside, Mode: 0o600}), w.Close()); err != nil {
		return "", err
	}
	put := operation{method: http.MethodPut, key: inside}
	honest, err1 := b.send(ctx, keys, put, nil, archive.String())
	put.headers = http.Header{"X-Amz-Meta-Snowball-Auto-Extract": {"true"}}
	_, err2 := b.send(ctx, keys, put, nil, archive.String())
	found, err3 := b.send(ctx, own, operation{method: http.MethodHead, key: outside}, nil, "")
	for _, key := range []string{inside, outside} {
		_, _ = b.send(ctx, own, operation{method: http.MethodDelete, key: key}, nil, "") // what stays only takes space
	}
	switch err := errors.Join(err1, err2, err3); {
	case err != nil:
		return "", err
	case honest != http.StatusOK:
		return fmt.Sprintf("refuses the write of a session with status %d: allow the role to write in the warehouse", honest), nil
	case found != http.StatusNotFound:
		return "lets a session overwrite any object with an archive that it unpacks: upgrade MinIO, or set catalog-sts-trust-writers", nil
	}
	return "", nil
}

// send signs an operation, and sends it with more headers and any body. It returns the status.
func (b bucket) send(ctx context.Context, keys credentials.Value, op operation, more http.Header, body string) (int, error) {
	op.at = b.at
	signed := b.sign(keys, op)
	r, err := http.NewRequestWithContext(ctx, op.method, signed.URL.String(), strings.NewReader(body))
	if err != nil {
		return 0, err
	}
	r.Header = signed.Header
	maps.Copy(r.Header, more)
	if body != "" { // S3 requires a checksum to delete several objects, and to write with Object Lock
		sum := md5.Sum([]byte(body))
		r.Header.Set("Content-MD5", base64.StdEncoding.EncodeToString(sum[:]))
	}
	answer, err := b.client.Do(r)
	if err != nil {
		return 0, err
	}
	defer answer.Body.Close()
	status := answer.StatusCode
	if status >= http.StatusInternalServerError && status != http.StatusNotImplemented || status == http.StatusTooManyRequests {
		return 0, fmt.Errorf("the store answers %s", answer.Status)
	}
	return status, nil
}
