package objstore_test

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"tidewater/internal/objstore"
)

// Every write has a checksum, until the store has shown that it rejects them.
func TestS3WritesHaveAChecksumIfTheStoreAcceptsIt(t *testing.T) {
	var sums []string
	f := &fakeS3{meddle: func(n int, w http.ResponseWriter, r *http.Request) (bool, bool) {
		sums = append(sums, r.Header.Get("X-Amz-Checksum-Crc32c"))
		if n == 2 {
			refuse(w, r, http.StatusNotImplemented, "NotImplemented")
		}
		return n == 2, false
	}}
	s := openFake(t, f)
	for range 3 {
		must(t, s.Put(t.Context(), "k", []byte("123456789")))
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if want := []string{"4waSgw==", "4waSgw==", "", ""}; !slices.Equal(sums, want) {
		t.Fatalf("requests have checksums %q, want %q", sums, want)
	}
}

func TestParseReadsEncryption(t *testing.T) {
	c, err := objstore.Parse("s3://lake?sse=kms&kms-key=arn:aws:kms:eu-west-1:1:key/k")
	must(t, err)
	if d, err := objstore.Parse(c.String()); err != nil || d.SSE != "kms" || d.KMSKey != "arn:aws:kms:eu-west-1:1:key/k" {
		t.Fatalf("%+v, %v", d, err)
	}
	for _, bad := range []string{"s3://lake?sse=yes", "s3://lake?kms-key=k", "s3://lake?sse=s3&kms-key=k"} {
		if _, err := objstore.Parse(bad); err == nil {
			t.Errorf("%q was accepted", bad)
		}
	}
}

// lateReads is a store that does not find an object right after it was written.
type lateReads struct{ *objstore.Mem }

func (lateReads) Get(context.Context, string, int64, int64) ([]byte, error) {
	return nil, objstore.ErrNotFound
}

func TestProbeNamesTheCheckThatFailed(t *testing.T) {
	rejects := openFake(t, &fakeS3{meddle: func(_ int, w http.ResponseWriter, r *http.Request) (bool, bool) {
		refuse(w, r, http.StatusNotImplemented, "NotImplemented")
		return true, false
	}})
	lateLists := &objstore.Fault{Store: objstore.NewMem(time.Now), Rule: func(objstore.Call) objstore.Effect { return objstore.Effect{StaleBy: 1} }}
	for want, s := range map[string]objstore.Store{
		"If-None-Match": rejects, "read-after-write": lateReads{objstore.NewMem(time.Now)}, "a list right after a write": lateLists,
	} {
		err := objstore.ProbeAgain(t.Context(), s, "x")
		if !errors.Is(err, objstore.ErrUnfit) || errors.Is(err, objstore.ErrUnavailable) || !strings.Contains(err.Error(), want) {
			t.Errorf("probe returns %v, want %q", err, want)
		}
	}
}
