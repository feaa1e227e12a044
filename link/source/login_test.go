package source

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
)

func TestOAuthAndIAMSendNoSecret(t *testing.T) {
	provider := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if user, _, _ := r.BasicAuth(); user != "known" {
			http.Error(w, "wrong secret hunter2", http.StatusUnauthorized)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		_, _ = io.WriteString(w, `{"access_token":"granted"}`)
	}))
	defer provider.Close()
	const addr = "b-1.old.kafka.eu-west-1.amazonaws.com:9098"
	for _, c := range []struct{ mechanism, user, want string }{
		{"OAUTHBEARER", "known", "Bearer granted"}, {"OAUTHBEARER", "other", "status 401"}, {"AWS_MSK_IAM", "AKID", "AKID/"},
	} {
		cfg := withKeys(t, `addresses: ["`+addr+`"], token-url: "`+provider.URL+`", password: hunter2, mechanism: `+c.mechanism+`, user: `+c.user)
		_, first, err := connector{cfg: cfg, mechanism: c.mechanism}.Authenticate(t.Context(), addr)
		got := string(first)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) || strings.Contains(got, "hunter2") {
			t.Errorf("%+v: %q", c, got)
		}
	}
}

// An IAM login has the query of a presigned URL, with names in lower case.
func TestIAMLoginHasTheSignatureOfAWSsSigner(t *testing.T) {
	const host = "b-1.old.kafka.eu-west-1.amazonaws.com"
	t.Setenv("AWS_ACCESS_KEY_ID", "ROLE")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "other")
	t.Setenv("AWS_SESSION_TOKEN", "a+b/c=")
	for fields, keys := range map[string]aws.Credentials{
		", user: AKID, password: secret": {AccessKeyID: "AKID", SecretAccessKey: "secret"},
		"":                               {AccessKeyID: "ROLE", SecretAccessKey: "other", SessionToken: "a+b/c="},
	} {
		c := connector{cfg: withKeys(t, `addresses: ["`+host+`:*"], mechanism: AWS_MSK_IAM`+fields), mechanism: "AWS_MSK_IAM"}
		_, message, err := c.Authenticate(t.Context(), host+":9098")
		var got map[string]string
		if err != nil || json.Unmarshal(message, &got) != nil {
			t.Fatalf("%q, %v", message, err)
		}
		at, _ := time.Parse("20060102T150405Z", got["x-amz-date"]) // compared below
		req := httptest.NewRequest(http.MethodGet, "https://"+host+"/?Action=kafka-cluster:Connect&X-Amz-Expires="+got["x-amz-expires"], nil)
		signed, _, err := v4.NewSigner().PresignHTTP(t.Context(), keys, req, fmt.Sprintf("%x", sha256.Sum256(nil)), "kafka-cluster", "eu-west-1", at)
		want, parseErr := url.Parse(signed)
		if err != nil || parseErr != nil || !want.Query().Has("X-Amz-Signature") {
			t.Fatal(signed, err, parseErr)
		}
		for name, values := range want.Query() {
			if value := got[strings.ToLower(name)]; value != values[0] {
				t.Errorf("%s of %s is %q, want %q", name, keys.AccessKeyID, value, values[0])
			}
		}
	}
}
