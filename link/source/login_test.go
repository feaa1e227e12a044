package source

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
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
		_, first, err := connector{cfg, c.mechanism}.Authenticate(t.Context(), addr)
		got := string(first)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) || strings.Contains(got, "hunter2") {
			t.Errorf("%+v: %q", c, got)
		}
	}
}
