package rest

import (
	"fmt"
	"net/http"
	"strings"
)

// signerOf returns a function that has the catalog sign a read of a table's files. It returns nil
// if the table's config has a key, or does not name this catalog as the signer.
func (c *Client) signerOf(config map[string]string) func(*http.Request) error {
	path, ours := strings.CutPrefix(c.cfg.URI+"/"+config["signer.endpoint"], c.base)
	if !ours || config["s3.remote-signing-enabled"] != "true" || config["s3.access-key-id"]+config["signer.uri"]+config["s3.signer.uri"] != "" {
		return nil
	}
	return func(r *http.Request) error {
		var signed struct {
			Headers http.Header `json:"headers"`
		}
		body := map[string]any{"region": config["s3.region"], "method": r.Method, "uri": r.URL.String(), "headers": r.Header}
		if err := c.repeat(r.Context(), request{method: http.MethodPost, path: path, body: body, into: &signed}); err != nil {
			return fmt.Errorf("get a signature from the catalog: %w", err)
		}
		for name, values := range signed.Headers {
			r.Header[http.CanonicalHeaderKey(name)] = values
		}
		return nil
	}
}
