package server

import (
	"net/http"
	"testing"
)

func TestOtherContainersGetTheStoresInnerEndpoint(t *testing.T) {
	const loopback, store = "http://127.0.0.1:9000", "http://store:9000"
	for _, c := range []struct{ outer, inner, host, want string }{
		{loopback, store, "localhost:8181", loopback},
		{loopback, store, "[::1]:8181", loopback},
		{loopback, store, "broker-1:8181", store},
		{"http://127.0.0.1:19000", loopback, "dev:8181", "http://dev:9000"},
		{loopback, "", "laptop:8181", loopback},
		{"https://s3.example", store, "broker-1:8181", "https://s3.example"},
	} {
		for secured, want := range map[bool]string{false: c.want, true: c.outer} {
			cfg := Config{ClientConfig: S3Client(c.outer, "", "", ""), InnerEndpoint: c.inner, Secured: secured}
			if got := cfg.clientConfig(&http.Request{Host: c.host})["s3.endpoint"]; got != want || cfg.ClientConfig["s3.endpoint"] != c.outer {
				t.Errorf("%+v, secured %v: got %s, and the next client %s", c, secured, got, cfg.ClientConfig["s3.endpoint"])
			}
		}
	}
}
