package vend

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"path"
	"strings"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"

	"tidewater/catalog"
	"tidewater/internal/objstore"
)

const (
	// metadataMark is in the key of each metadata file.
	metadataMark = ".metadata.json"
	// requestTimeout limits a request to STS or to the store.
	requestTimeout = 10 * time.Second
	// retryPause is how long an older session or probe is used after a failure to replace it.
	retryPause = 30 * time.Second
)

// metadataFolders are the names in a table's folder that stand for the folders with its metadata
// files. MinIO can delete a whole folder by its name, so they cannot be written either.
var metadataFolders = []string{"", "metadata", "metadata/"}

// Grant is what a client may do in the bucket.
type Grant struct {
	// Folder is a key of the store, without a slash at the end.
	Folder string
	Write  bool
}

// bucket is an S3 bucket with the keys of this process. One in another cloud has only Config and
// client.
type bucket struct {
	objstore.Config
	at     address // for this process
	keys   *credentials.Credentials
	client *http.Client
}

func openBucket(cfg objstore.Config) (bucket, error) {
	if cfg.Dir != "" {
		return bucket{}, fmt.Errorf("bucket %s cannot limit access to a folder", cfg)
	}
	// Requests are rare, so their connections are not kept, and nothing has to be closed.
	b := bucket{Config: cfg, client: &http.Client{
		Timeout: requestTimeout, Transport: &http.Transport{Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
	if cfg.Scheme != "" {
		return b, nil
	}
	b.Config, b.keys = cfg.ForS3()
	var err error
	b.at, err = addressOf(b.Endpoint, b.Bucket, b.VirtualHost)
	return b, err
}

// ownKeys returns the keys that this process uses now.
func (b bucket) ownKeys(ctx context.Context) (credentials.Value, error) {
	keys, err := b.keys.GetWithContext(&credentials.CredContext{Client: b.client, Context: ctx})
	if err == nil && keys.AccessKeyID == "" {
		err = objstore.ErrDenied
	}
	if err != nil {
		return keys, fmt.Errorf("%w: the broker has no keys for its bucket: %s", catalog.ErrUnavailable, err.Error())
	}
	return keys, nil
}

// prefixOf returns what the keys of a grant begin with in the bucket. It ends in a slash, so that
// the folder a does not open the folder ab.
func (b bucket) prefixOf(g Grant) (string, error) {
	folder := strings.TrimPrefix(b.Prefix+"/"+g.Folder, "/")
	// A policy takes * and ? for wildcards, and ${ for a variable.
	if g.Folder == "" || path.Clean("/"+folder) != "/"+folder || strings.ContainsAny(folder, "*?$") {
		return "", fmt.Errorf("%w: a policy cannot name the folder %q", catalog.ErrDenied, folder)
	}
	return folder + "/", nil
}

// atAWS reports whether the bucket is in Amazon's S3.
func (b bucket) atAWS() bool {
	host := strings.TrimSuffix(strings.TrimSuffix(b.Endpoint, "/"), ".cn")
	return strings.HasSuffix(host, ".amazonaws.com")
}

// stsEndpoint returns the address of STS: the chosen one, that of the bucket's region in AWS, or
// that of the store itself.
func (b bucket) stsEndpoint(chosen string) string {
	if _, domain, _ := strings.Cut(b.Endpoint, ".amazonaws."); chosen == "" && b.atAWS() {
		return "https://sts." + b.Region + ".amazonaws." + domain
	}
	return cmp.Or(chosen, b.Endpoint)
}
