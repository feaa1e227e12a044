package glue

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/apache/iceberg-go"
	"github.com/aws/aws-sdk-go-v2/aws"
)

var testKeys = aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
	return aws.Credentials{AccessKeyID: "a", SecretAccessKey: "b", SessionToken: "token"}, nil
})

// recorder gives its answers in order, and then succeeds. It writes two lines for each request.
type recorder struct {
	answers []answer
	log     strings.Builder
}

func (rec *recorder) RoundTrip(r *http.Request) (*http.Response, error) {
	var body any
	if err := json.NewDecoder(r.Body).Decode(&body); err != nil {
		return nil, err
	}
	sorted, _ := json.Marshal(body)
	scope, _, _ := strings.Cut(r.Header.Get("Authorization"), ",")
	fmt.Fprintln(&rec.log, r.Method, r.URL, r.Header.Get("X-Amz-Target"), r.Header.Get("Content-Type"), r.Header.Get("X-Amz-Security-Token"), scope)
	fmt.Fprintf(&rec.log, "%s\n", sorted)
	next := answer{200, "{}"}
	if len(rec.answers) > 0 {
		next, rec.answers = rec.answers[0], rec.answers[1:]
	}
	return &http.Response{StatusCode: next.status, Header: http.Header{"Location": {"https://other.example"}},
		Body: io.NopCloser(strings.NewReader(next.body))}, nil
}

// testdata/requests.txt has what AWS's own client, service/glue v1.155.1, sends for the same calls.
func TestRequestsEqualThoseOfAWSClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rec := &recorder{answers: []answer{
			{400, `{"__type": "com.amazonaws.glue#EntityNotFoundException"}`}, {400, `{"__type": "AlreadyExistsException:http://x"}`}, {200, ""},
			{503, "busy"}, {400, `{"__type": "ThrottlingException"}`},
			{200, `{"Table": {"VersionId": "7", "Description": "d", "CreateTime": 1.5e9, "Parameters": {"own": "1"},
				"StorageDescriptor": {"Columns": [{"Name": "id", "Comment": "c"}]}}}`},
		}}
		must := func(err error) {
			if t.Helper(); err != nil {
				t.Fatal(err)
			}
		}
		c, name := New(Config{Region: "eu-west-1", CatalogID: "123", Keys: testKeys, HTTP: &http.Client{Transport: rec}}), Name{"topics", "t"}
		table := Table{Location: "s3://b/t", Parameters: map[string]string{MetadataLocation: "s3://b/t/1.json"},
			Schema: iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "ID", Type: iceberg.Int64Type{}})}
		must(c.Put(t.Context(), name, nil, table))
		entry, err := c.Get(t.Context(), name)
		must(err)
		must(c.Put(t.Context(), name, entry, table))
		for _, region := range strings.Fields("us-gov-west-1 cn-north-1 eusc-de-east-1 us-iso-east-1 us-isob-east-1 us-isof-south-1 eu-isoe-west-1") {
			must(New(Config{Region: region, Keys: testKeys, HTTP: &http.Client{Transport: rec}}).Delete(t.Context(), name))
		}
		must(New(Config{Endpoint: "http://127.0.0.1:1/glue", Region: "r", Keys: testKeys, HTTP: &http.Client{Transport: rec}}).Delete(t.Context(), name))

		want, err := os.ReadFile("testdata/requests.txt")
		if must(err); rec.log.String() != string(want) {
			t.Errorf("the requests are\n%s\nwant\n%s", &rec.log, want)
		}
	})
}

func TestOnlyTransientErrorsAreRetried(t *testing.T) {
	for a, want := range map[answer]int{{500, ""}: 3, {400, `{"__type": "ConcurrentModificationException"}`}: 1, {307, ""}: 1, {302, ""}: 1} {
		synctest.Test(t, func(t *testing.T) {
			rec := &recorder{answers: []answer{a, a, a, a}}
			err := New(Config{Region: "r", Keys: testKeys, HTTP: &http.Client{Transport: rec}}).Delete(t.Context(), Name{"topics", "t"})
			if sent := 4 - len(rec.answers); err == nil || sent != want {
				t.Errorf("%v: %d requests end with %v, want %d and an error", a, sent, err, want)
			}
		})
	}
}
