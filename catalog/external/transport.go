package external

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	sigv4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"

	"tidewater/internal/objstore"
	"tidewater/security/certfile"
)

// awsKeysFor is how long AWS credentials are used before they are read again. Those of a role are
// valid for at least five more minutes when they are fetched.
const awsKeysFor = time.Minute

// transport returns a transport that trusts the entry's authorities.
func (e *Entry) transport() (*http.Transport, error) {
	t := http.DefaultTransport.(*http.Transport).Clone()
	t.MaxIdleConnsPerHost = requestsMax
	if e.CA == "" {
		return t, nil
	}
	trusted, err := certfile.ReadPool(e.CA)
	if err != nil {
		return nil, fmt.Errorf("ca: %w", err)
	}
	t.TLSClientConfig = &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: trusted}
	return t, nil
}

// awsKeys returns the keys of the entry's file or, if it has none, those of the process.
func (e *Entry) awsKeys() aws.CredentialsProvider {
	return aws.NewCredentialsCache(aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
		k, err := e.keys()
		if err != nil {
			return aws.Credentials{}, err
		}
		found, err := objstore.Config{AccessKey: k.AccessKey, SecretKey: k.SecretKey}.WithKeys()
		if err == nil && found.AccessKey == "" {
			err = errors.New("the broker has no AWS credentials; give it a role, or put access-key and secret-key into the catalog's keys-file")
		}
		return aws.Credentials{AccessKeyID: found.AccessKey, SecretAccessKey: found.SecretKey, SessionToken: found.SessionToken,
			CanExpire: true, Expires: time.Now().Add(awsKeysFor)}, err
	}))
}

// signingTransport signs requests with AWS Signature Version 4.
type signingTransport struct {
	next  http.RoundTripper
	keys  aws.CredentialsProvider
	entry *Entry
}

// RoundTrip implements http.RoundTripper.
func (s signingTransport) RoundTrip(r *http.Request) (_ *http.Response, err error) {
	// A provider of tokens, or the target of a redirect, must not get the session token.
	if catalog, err := url.Parse(s.entry.URI); err != nil || r.URL.Host != catalog.Host {
		return s.next.RoundTrip(r)
	}
	var body []byte
	if r = r.Clone(r.Context()); r.Body != nil {
		body, err = io.ReadAll(r.Body)
		if err := errors.Join(err, r.Body.Close()); err != nil {
			return nil, err
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
	}
	keys, err := s.keys.Retrieve(r.Context())
	if err != nil {
		return nil, err
	}
	// The signature takes the place of a bearer token. Iceberg's Java client moves it to this header.
	if token := r.Header.Get("Authorization"); token != "" {
		r.Header.Set("Original-Authorization", token)
	}
	sum := sha256.Sum256(body)
	r.Header.Set("X-Amz-Content-Sha256", hex.EncodeToString(sum[:]))
	if err := sigv4.NewSigner().SignHTTP(r.Context(), keys, r, hex.EncodeToString(sum[:]), s.entry.SigV4, s.entry.Region, time.Now()); err != nil {
		return nil, fmt.Errorf("sign the request: %w", err)
	}
	return s.next.RoundTrip(r)
}
