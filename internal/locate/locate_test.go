package locate

import (
	"crypto/tls"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestURLsUseTheDialedHost(t *testing.T) {
	for _, c := range []struct {
		listens, dialed string
		local           bool
		want            string
	}{
		{"0.0.0.0", "broker-1", false, "http://broker-1:1"},
		{"0.0.0.0", "localhost", true, "http://localhost:1"},
		{"", "fd00::1", false, "http://[fd00::1]:1"},
		{"10.0.0.5", "prod", false, "http://prod:1 http://10.0.0.5:1"},
		{"127.0.0.1", "prod", false, ""},
		{"127.0.0.1", "prod", true, "http://127.0.0.1:1 http://prod:1"},
	} {
		if got := strings.Join(listener{Host: c.listens, Port: "1"}.urls(c.dialed, c.local), " "); got != c.want {
			t.Errorf("%+v: %q", c, got)
		}
	}
}

// Behind a port mapping, the port that a broker lists may belong to something else.
func TestPortMustBelongToTheCluster(t *testing.T) {
	var d Directory
	own := Identity{ID: "a", Incarnation: 1}
	d.Identify(1, func() Identity { return own })
	s := httptest.NewServer(d.Before("admin", http.NotFoundHandler()))
	defer s.Close()
	d.Add("admin", "0.0.0.0:0", s.Listener.Addr(), false)
	d.Add("catalog", "0.0.0.0:0", s.Listener.Addr(), false)
	for _, id := range []Identity{own, {"b", 1, false}, {"a", 2, false}, {"a", 1, true}} {
		c := Cluster{Brokers: []string{"127.0.0.1:1"}, seed: &broker{addr: "127.0.0.1:1", listing: listing{id, d.listeners}}}
		for _, service := range []Service{Admin, Catalog, Registry} {
			_, err := c.Find(t.Context(), service, false)
			if (err == nil) != (id == own && service == Admin) || errors.Is(err, ErrNone) != (service == Registry) {
				t.Errorf("%s of %s: %v", service, id, err)
			}
		}
	}
}

func TestNoSecretGoesOverAWeakerConnection(t *testing.T) {
	for _, c := range []struct {
		first           *tls.Config
		url             string
		token, password bool
	}{
		{&tls.Config{}, "https://203.0.113.9:1", true, true},
		{&tls.Config{}, "http://127.0.0.1:1", false, false},
		{nil, "http://203.0.113.9:1", true, false},
		{nil, "http://127.0.0.1:1", true, true},
	} {
		e := (&Cluster{TLS: c.first}).learned(t.Context(), Admin, c.url)
		if (e.NoToken == nil) != c.token || (e.NoPassword == nil) != c.password {
			t.Errorf("with TLS %v: %+v", c.first != nil, e)
		}
	}
}

// Without TLS at the Kafka port, anybody on the path can claim that the admin address has none.
func TestAdminCAKeepsSecretsFromALearnedAddressWithoutTLS(t *testing.T) {
	e := (&Cluster{AdminTLS: &tls.Config{}}).learned(t.Context(), Admin, "http://203.0.113.9:1")
	if e.NoToken == nil || e.NoPassword == nil {
		t.Errorf("%+v", e)
	}
}
