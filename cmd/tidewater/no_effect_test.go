package main

import (
	"net/http/httptest"
	"strings"
	"testing"
)

func TestNamesWithoutEffectAreRefused(t *testing.T) {
	for name, valid := range map[string]bool{"orders": true, "*": true, "ord*": false} {
		w := aclResourceFlags{literal: aclNames{topics: []string{name}}}
		if err := w.checkWildcards(); (err == nil) != valid {
			t.Errorf("an ACL for %s: %v", name, err)
		}
	}
	for _, remove := range []bool{false, true} {
		if _, err := parseQuotas([]string{"user=User:app", "producer_byte_rate=1"}, remove); (err == nil) != remove {
			t.Errorf("a quota for User:app, remove=%t: %v", remove, err)
		}
	}
}

func TestPlainRequestToTLSPortHasHint(t *testing.T) {
	server := httptest.NewTLSServer(nil)
	defer server.Close()
	a := adminClient{urls: []string{"http://" + server.Listener.Addr().String()}}
	if err := a.get(t.Context(), "/v1/cluster", nil); err == nil || !strings.Contains(err.Error(), "--tls-ca") {
		t.Errorf("the error is %v", err)
	}
}
