package azure

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"

	"tidewater/internal/objstore"
)

// delegator is an identity, and an account that gives it a user delegation key.
type delegator struct{ key []byte }

func (delegator) GetToken(context.Context, policy.TokenRequestOptions) (azcore.AccessToken, error) {
	return azcore.AccessToken{Token: "of-the-broker", ExpiresOn: time.Now().Add(time.Hour)}, nil
}

func (d delegator) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	w.Header().Set("X-Ms-Request-Id", "1")
	if d.key == nil || r.URL.Query().Get("comp") != "userdelegationkey" || r.Header.Get("Authorization") != "Bearer of-the-broker" {
		w.Header().Set("X-Ms-Error-Code", "AuthorizationPermissionMismatch")
		w.WriteHeader(http.StatusForbidden)
	} else {
		fmt.Fprintf(w, `<UserDelegationKey><SignedOid>o</SignedOid><SignedTid>t</SignedTid><SignedStart>2026-01-01T00:00:00Z</SignedStart>`+
			`<SignedExpiry>2026-01-02T00:00:00Z</SignedExpiry><SignedService>b</SignedService><SignedVersion>2026-06-06</SignedVersion>`+
			`<Value>%s</Value></UserDelegationKey>`, base64.StdEncoding.EncodeToString(d.key))
	}
	answer := w.Result()
	answer.Request = r
	return answer, nil
}

// A token only reads, and its signature covers the folder. The test cannot show that Azure enforces
// that.
func TestTokenIsSignedForOneFolder(t *testing.T) {
	sign := func(d delegator, folder string) (string, error) {
		tokens, err := folderTokens(objstore.Config{Endpoint: "https://account.blob.core.windows.net", Bucket: "lake"}, &http.Client{Transport: d}, d)
		if err != nil {
			t.Fatal(err)
		}
		return tokens(t.Context(), folder, time.Date(2026, 1, 1, 13, 0, 0, 0, time.FixedZone("", 3600)))
	}
	account := delegator{[]byte("key")}
	token, err := sign(account, "p/warehouse/t")
	q, _ := url.ParseQuery(token)
	mac := hmac.New(sha256.New, account.key)
	mac.Write([]byte(strings.Join([]string{"r", q.Get("st"), "2026-01-01T12:00:00Z", "/blob/account/lake/p/warehouse/t", "o", "t", q.Get("skt"), q.Get("ske"),
		"b", q.Get("skv"), "", "", "", "", "", "", "https", q.Get("sv"), "d"}, "\n") + strings.Repeat("\n", 9)))
	if err != nil || q.Get("sp") != "r" || q.Get("sr") != "d" || q.Get("sdd") != "3" || q.Get("sig") != base64.StdEncoding.EncodeToString(mac.Sum(nil)) {
		t.Errorf("got %s, %v", token, err)
	}
	if token, err := sign(account, "/"); err == nil {
		t.Errorf("a token for the whole container: %s", token)
	}
	if _, err := sign(delegator{}, "t"); err == nil || !strings.Contains(err.Error(), "AuthorizationPermissionMismatch") {
		t.Errorf("without the right to delegate: %v", err)
	}
	if _, err := openFolderTokens(objstore.Config{Endpoint: "http://127.0.0.1:10000/account"}, nil); err == nil {
		t.Error("an emulator gets the broker's identity")
	}
}
