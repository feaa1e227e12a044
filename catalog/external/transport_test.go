package external

import (
	"context"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/aws/aws-sdk-go-v2/aws"

	"tidewater/catalog"
	"tidewater/catalog/rest"
)

type roundTrip func(*http.Request) string

func (f roundTrip) RoundTrip(r *http.Request) (*http.Response, error) {
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(f(r)))}, nil
}

// The signatures are those that botocore 1.45 computes for these requests, with the function in
// test/e2e/elsewhere/signature.py. Their paths and queries have the characters that signers get
// wrong. A provider of tokens on another host gets no signature and no key.
func TestSignaturesAreThoseOfAnotherSigner(t *testing.T) {
	const tables = "/iceberg/v1/arn%3Aaws%3As3tables%3Abucket%2Flake/namespaces/a%20b%1Fc%2B%C3%A4/tables"
	want := map[string]string{
		"POST /token": "",
		"GET /iceberg/v1/config?warehouse=arn%3Aaws%3As3tables%3Abucket%2Flake": "a434c4f4e4b99611468d04a59a980afee2e6a405398ae433f234841338f1f1e8",
		"GET " + tables: "b6453a494ad809e0fc704831654b79c078d46286e88877088e7ad4f71d90d760",
		"GET " + tables + "?pageToken=a%20b%2Bc%2F%3D~": "2d473148aebf286633720d5f56905dfe8311d1384a9765a446ad09c7c7335fb7",
		"POST " + tables + "/t":                         "e40e02d144306910ac7a3c4c8d37ea1e2c56b4a74962785e7354f50577cc2c59",
	}
	synctest.Test(t, func(t *testing.T) { // its clock starts at 2000-01-01
		seen := 0
		server := roundTrip(func(r *http.Request) string {
			request := r.Method + " " + r.URL.RequestURI()
			_, signature, _ := strings.Cut(r.Header.Get("Authorization"), "Signature=")
			if seen++; signature != want[request] || (signature == "") != (r.Header.Get("X-Amz-Security-Token") == "") {
				t.Errorf("%s has the signature %q, want %q", request, signature, want[request])
			}
			if r.URL.Query().Has("pageToken") {
				return "{}"
			}
			return `{"access_token": "token", "overrides": {"prefix": "arn%3Aaws%3As3tables%3Abucket%2Flake"}, "next-page-token": "a b+c/=~"}`
		})
		keys := aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
			return aws.Credentials{AccessKeyID: "AKID", SecretAccessKey: "secret", SessionToken: "session"}, nil
		})
		entry := Entry{URI: "https://catalog.example/iceberg", SigV4: "s3tables", Region: "eu-west-1"}
		client, err := rest.Open(t.Context(), rest.Config{URI: entry.URI, Warehouse: "arn:aws:s3tables:bucket/lake", Credential: "id:secret",
			TokenURI: "https://login.example/token", HTTP: &http.Client{Transport: signingTransport{server, keys, &entry}}})
		must(t, err)
		ident := catalog.Ident{Namespace: catalog.Namespace{"a b", "c+ä"}, Name: "t"}
		_, err = client.ListTables(t.Context(), ident.Namespace)
		must(t, err)
		_, _, _ = client.CommitTable(t.Context(), ident, nil, nil) // the answer has no table
		if seen != len(want) {
			t.Errorf("%d requests, want %d", seen, len(want))
		}
	})
}
