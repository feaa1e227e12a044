package objstore

import (
	"context"
	"fmt"
	"net/http"
	"time"
)

// FolderTokens returns a token with which another program reads the objects in a folder, until it
// expires. The folder is a key of the bucket, with Config.Prefix and without a slash at the end.
type FolderTokens func(ctx context.Context, folder string, expires time.Time) (string, error)

// TokenDriver returns the FolderTokens of a bucket, which send their requests with web.
type TokenDriver func(cfg Config, web *http.Client) (FolderTokens, error)

var tokenDrivers = map[string]TokenDriver{}

// RegisterFolderTokens is Register for OpenFolderTokens.
func RegisterFolderTokens(scheme string, d TokenDriver) { tokenDrivers[scheme] = d }

// OpenFolderTokens returns the FolderTokens of a bucket. It makes no request.
func OpenFolderTokens(cfg Config, web *http.Client) (FolderTokens, error) {
	open, ok := tokenDrivers[cfg.Scheme]
	if !ok {
		return nil, fmt.Errorf("bucket %s: this program has no tokens for folders in %s://", cfg, cfg.Scheme)
	}
	cfg.Endpoint = cfg.cloudEndpoint()
	return open(cfg, web)
}
