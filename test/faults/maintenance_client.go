package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing/fstest"
	"time"

	iceio "github.com/apache/iceberg-go/io"
	icetable "github.com/apache/iceberg-go/table"
	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
)

// This file connects iceberg-go to the REST catalog and the bucket. The library's own clients need
// the AWS SDK, and Tidewater's would make the outside writer share code with what it tests.

const (
	tableNamespace = "topics"
	// callTimeout limits a request to a broker. A load may wait 10 s for the newest records.
	callTimeout = 12 * time.Second
	// aheadMax is how far a table's last update may be ahead of a new snapshot's timestamp before
	// iceberg-go rejects the snapshot.
	aheadMax = time.Minute
)

// restTable is one table of the REST catalog. It is not safe for concurrent use, and only the
// table that load returned last may commit.
type restTable struct {
	name, url string
	files     *bucketFiles
	// notBefore is the least timestamp of the next commit in Unix milliseconds, or 0 for any.
	notBefore int64
}

// openTable returns a client for a table of the catalog at catalogURL. It can access the table's
// files until ctx ends.
func openTable(ctx context.Context, catalogURL, name string, store *minio.Core) *restTable {
	return &restTable{name: name, url: catalogURL + "/v1/namespaces/" + tableNamespace + "/tables/" + name,
		files: &bucketFiles{ctx: ctx, store: store, read: map[string][]byte{}}}
}

// tableResponse is the catalog's response to a load or a commit.
type tableResponse struct {
	Location string          `json:"metadata-location"`
	Metadata json.RawMessage `json:"metadata"`
}

// load returns the table's current state.
func (t *restTable) load(ctx context.Context) (*icetable.Table, error) {
	r, meta, err := t.call(ctx, http.MethodGet, nil)
	if err != nil {
		return nil, fmt.Errorf("load table: %w", err)
	}
	// A broker whose clock was ahead leaves its time in the table. That would end the rewrites for
	// minutes. So the library gets a copy without future times, and CommitTable postdates the
	// snapshot, as if the writer's clock were ahead too.
	t.notBefore = 0
	if now := time.Now().UnixMilli(); meta.LastUpdatedMillis()-now > aheadMax.Milliseconds() {
		t.notBefore = meta.LastUpdatedMillis()
		if meta, err = icetable.ParseMetadataBytes(mapTimes(r.Metadata, func(ms int64) int64 { return min(ms, now) })); err != nil {
			return nil, fmt.Errorf("move the table's timestamps: %w", err)
		}
	}
	open := func(context.Context) (iceio.IO, error) { return t.files, nil }
	return icetable.New(icetable.Identifier{tableNamespace, t.name}, meta, r.Location, open, t), nil
}

// LoadTable always fails. The library calls it to repeat a commit on a newer snapshot, if the table
// sets commit.retry.num-retries. The rewriter must not depend on the library's checks for that.
func (t *restTable) LoadTable(context.Context, icetable.Identifier) (*icetable.Table, error) {
	return nil, fmt.Errorf("%w: the rewriter retries by itself", icetable.ErrCommitFailed)
}

// CommitTable sends a commit once. Its error wraps icetable.ErrCommitFailed after a conflict.
func (t *restTable) CommitTable(ctx context.Context, _ icetable.Identifier, requirements []icetable.Requirement,
	updates []icetable.Update,
) (icetable.Metadata, string, error) {
	// If the library overlooked an error of the store, the snapshot may lack a file.
	if err := t.files.failure(); err != nil {
		return nil, "", err
	}
	body, err := json.Marshal(map[string]any{"requirements": requirements, "updates": updates})
	if err != nil {
		return nil, "", fmt.Errorf("encode commit: %w", err)
	}
	r, meta, err := t.call(ctx, http.MethodPost, mapTimes(body, func(ms int64) int64 { return max(ms, t.notBefore) }))
	if err != nil {
		return nil, "", fmt.Errorf("commit: %w", err)
	}
	return meta, r.Location, nil
}

func (t *restTable) call(ctx context.Context, method string, body []byte) (r tableResponse, meta icetable.Metadata, err error) {
	raw, err := callJSON(ctx, method, t.url, "", body)
	if err != nil {
		return r, nil, err
	}
	if err := json.Unmarshal(raw, &r); err != nil {
		return r, nil, fmt.Errorf("decode response: %w", err)
	}
	meta, err = icetable.ParseMetadataBytes(r.Metadata)
	return r, meta, err
}

// timeField matches a timestamp in the JSON of table metadata or of a commit.
var timeField = regexp.MustCompile(`("(?:timestamp|last-updated)-ms":\s*)(\d{1,18})`)

// mapTimes replaces each timestamp in raw by the result of f.
func mapTimes(raw []byte, f func(ms int64) int64) []byte {
	return timeField.ReplaceAllFunc(raw, func(field []byte) []byte {
		parts := timeField.FindSubmatch(field)
		ms, _ := strconv.ParseInt(string(parts[2]), 10, 64) // 18 digits always fit
		return fmt.Appendf(nil, "%s%d", parts[1], f(ms))
	})
}

// callJSON sends one request and returns the body of a successful response. token may be empty.
func callJSON(ctx context.Context, method, url, token string, body []byte) ([]byte, error) {
	ctx, stop := context.WithTimeout(ctx, callTimeout)
	defer stop()
	req, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Content-Type", "application/json")
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	resp, err := directClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	raw, err := io.ReadAll(resp.Body)
	switch {
	case resp.StatusCode == http.StatusConflict && method == http.MethodPost:
		return nil, icetable.ErrCommitFailed
	case resp.StatusCode != http.StatusOK:
		return nil, fmt.Errorf("%s %s: %s: %s", method, url, resp.Status, bytes.TrimSpace(raw))
	}
	return raw, err
}

// directClient uses no proxy, and no connection that a fault may have broken earlier.
var directClient = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}

func openStore(addr string) (*minio.Core, error) {
	store, err := minio.NewCore(addr, &minio.Options{Creds: credentials.NewStaticV4("tidewater", "tidewater", ""),
		Region: "us-east-1", BucketLookup: minio.BucketLookupPath, Transport: directClient.Transport, MaxRetries: 1})
	if err != nil {
		return nil, fmt.Errorf("open the store at %s: %w", addr, err)
	}
	return store, nil
}

// bucketFiles is the bucket as a file system of iceberg-go. It keeps each file that it read in
// memory, so that a repeated commit is quick. It is safe for concurrent use.
type bucketFiles struct {
	ctx   context.Context // the library's interface passes none
	store *minio.Core

	mu   sync.Mutex
	err  error             // of the first request that failed
	read map[string][]byte // by location
}

func objectKey(location string) string { return strings.TrimPrefix(location, "s3://"+bucketName+"/") }

func (b *bucketFiles) Open(location string) (iceio.File, error) {
	b.mu.Lock()
	body, ok := b.read[location]
	b.mu.Unlock()
	if !ok {
		object, _, _, err := b.store.GetObject(b.ctx, bucketName, objectKey(location), minio.GetObjectOptions{})
		if err != nil {
			return nil, b.fail("open", location, err)
		}
		defer object.Close()
		if body, err = io.ReadAll(object); err != nil {
			return nil, b.fail("read", location, err)
		}
		b.mu.Lock()
		b.read[location] = body
		b.mu.Unlock()
	}
	return iceio.FS(fstest.MapFS{"file": {Data: body}}).Open("file")
}

func (b *bucketFiles) WriteFile(location string, body []byte) error {
	_, err := b.store.PutObject(b.ctx, bucketName, objectKey(location), bytes.NewReader(body), int64(len(body)), "", "",
		minio.PutObjectOptions{DisableContentSha256: true})
	if err != nil {
		return b.fail("write", location, err)
	}
	return nil
}

func (b *bucketFiles) Create(location string) (iceio.FileWriter, error) {
	return &newFile{files: b, location: location}, nil
}

// Remove does nothing, so a missing file is never the outside writer's fault.
func (b *bucketFiles) Remove(string) error { return nil }

func (b *bucketFiles) fail(op, location string, err error) error {
	err = &fs.PathError{Op: op, Path: location, Err: err}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.err == nil {
		b.err = err
	}
	return err
}

// failure returns the error of the first request that failed.
func (b *bucketFiles) failure() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.err
}

// newFile is a file that Close uploads.
type newFile struct {
	bytes.Buffer
	files    *bucketFiles
	location string
}

func (f *newFile) Close() error { return f.files.WriteFile(f.location, f.Bytes()) }
