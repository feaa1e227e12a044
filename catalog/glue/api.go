package glue

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws/retry"
	sigv4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"

	"tidewater/internal/loop"
)

const (
	// attemptsMax and the random pause of up to backoff, which doubles with each attempt, follow the
	// standard retry mode of AWS's SDKs.
	attemptsMax, backoff = 3, 2 * time.Second
	// responseBytesMax limits a response. An entry with thousands of columns is far smaller.
	responseBytesMax = 32 << 20
)

// request has the parameters of the five operations that the client calls. The names of all fields
// are those of Glue's API.
type request struct {
	CatalogID     string         `json:"CatalogId,omitempty"`
	DatabaseName  string         `json:",omitempty"`
	Name          string         `json:",omitempty"`
	DatabaseInput *databaseInput `json:",omitempty"`
	TableInput    *tableInput    `json:",omitempty"`
	VersionID     string         `json:"VersionId,omitempty"`
	SkipArchive   bool           `json:",omitempty"`
}

type databaseInput struct{ Name string }

type tableInput struct {
	Name, TableType   string
	Description       string `json:",omitempty"`
	Parameters        map[string]string
	StorageDescriptor storageDescriptor
}

type storageDescriptor struct {
	Location string
	Columns  []column `json:",omitempty"`
}

type column struct {
	Name, Type string
	Comment    string `json:",omitempty"`
	Parameters map[string]string
}

// response has a table only after GetTable.
type response struct {
	Table *struct {
		tableInput
		VersionID string `json:"VersionId"`
	}
}

// endpointOf returns Glue's address in a region. Some of AWS's partitions have their own domain.
func endpointOf(region string) string {
	for prefix, domain := range map[string]string{ // at most one prefix matches
		"cn-": "amazonaws.com.cn", "eusc-": "amazonaws.eu", "eu-isoe-": "cloud.adc-e.uk",
		"us-iso-": "c2s.ic.gov", "us-isob-": "sc2s.sgov.gov", "us-isof-": "csp.hci.ic.gov",
	} {
		if strings.HasPrefix(region, prefix) {
			return "https://glue." + region + "." + domain
		}
	}
	return "https://glue." + region + ".amazonaws.com"
}

// call runs an operation, and retries it after a transient error. A repeated write is safe: Glue
// refuses it if the first attempt has created the table or changed its version.
func (c *Client) call(ctx context.Context, operation string, req request) (resp response, _ error) {
	req.CatalogID = c.cfg.CatalogID
	body, err := json.Marshal(req)
	if err != nil {
		return resp, err
	}
	for attempt := 1; ; attempt++ {
		signed, err := c.sign(ctx, operation, body)
		if err != nil {
			return resp, err
		}
		if resp, err = c.send(signed); err == nil {
			return resp, nil
		}
		if !transient(err) || attempt == attemptsMax || loop.Sleep(ctx, rand.N(backoff<<(attempt-1))) != nil {
			return resp, fmt.Errorf("%s: %w", operation, err)
		}
	}
}

// sign returns a request in the protocol AWS JSON 1.1, with Signature Version 4.
func (c *Client) sign(ctx context.Context, operation string, body []byte) (*http.Request, error) {
	keys, err := c.cfg.Keys.Retrieve(ctx)
	if err != nil {
		return nil, fmt.Errorf("get the keys for Glue: %w", err)
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, c.cfg.Endpoint, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	r.Header.Set("Content-Type", "application/x-amz-json-1.1")
	r.Header.Set("X-Amz-Target", "AWSGlue."+operation)
	// Each request gets a new signer. A signer keeps what it derives from a secret key until the day
	// ends, also if an operator corrects that key.
	sum := sha256.Sum256(body)
	return r, sigv4.NewSigner().SignHTTP(ctx, keys, r, hex.EncodeToString(sum[:]), "glue", c.cfg.Region, time.Now())
}

// send makes one attempt. If Glue refuses the request, the error is an *apiError.
func (c *Client) send(r *http.Request) (resp response, _ error) {
	got, err := c.cfg.HTTP.Do(r)
	if err != nil {
		return resp, err
	}
	defer got.Body.Close()
	body := json.NewDecoder(io.LimitReader(got.Body, responseBytesMax))
	if got.StatusCode == http.StatusOK {
		if err := body.Decode(&resp); err != nil && !errors.Is(err, io.EOF) { // a write may return no body
			return resp, fmt.Errorf("decode the response: %w", err)
		}
		return resp, nil
	}

	var refusal struct {
		Type          string `json:"__type"`
		Code, Message string
	}
	_ = body.Decode(&refusal) // a proxy's error is not JSON, and has only its status
	// The exception is in one of three places, in the form [NAMESPACE#]NAME[:URL].
	name, _, _ := strings.Cut(cmp.Or(got.Header.Get("X-Amzn-Errortype"), refusal.Code, refusal.Type), ":")
	return resp, &apiError{status: got.StatusCode, exception: name[strings.Index(name, "#")+1:], message: refusal.Message}
}

// apiError is an error that Glue has answered with.
type apiError struct {
	status             int
	exception, message string
}

func (e *apiError) Error() string {
	return fmt.Sprintf("status %d, %.100s: %.1000s", e.status, cmp.Or(e.exception, "no exception"), cmp.Or(e.message, http.StatusText(e.status)))
}

func isException(err error, name string) bool {
	e, ok := errors.AsType[*apiError](err)
	return ok && e.exception == name
}

// transient reports whether Glue has not answered, has failed, or has refused a request because of
// its load.
func transient(err error) bool {
	e, answered := errors.AsType[*apiError](err)
	if !answered {
		return err != nil && !errors.Is(err, context.Canceled)
	}
	_, failed := retry.DefaultRetryableHTTPStatusCodes[e.status]
	_, timedOut := retry.DefaultRetryableErrorCodes[e.exception]
	_, throttled := retry.DefaultThrottleErrorCodes[e.exception]
	return failed || timedOut || throttled
}
