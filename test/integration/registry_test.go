package integration

import (
	"net/http"
	"strings"
	"testing"

	"tidewater/test/testclient"
)

// A schema may be larger than the records that clients produce.
func TestLargeSchema(t *testing.T) {
	t.Parallel()
	n := start(t)
	a := &testclient.API{T: t, Client: http.DefaultClient}
	symbols := strings.Repeat(`\"`+strings.Repeat("a", 500_000)+`\",`, 2) + `\"b\"`
	symbols = strings.Replace(symbols, "aa", "ac", 1)
	a.Want("http://"+n.RegistryAddr()+"/subjects/s/versions", `{"schema":"{\"type\":\"enum\",\"name\":\"E\",\"symbols\":[`+symbols+
		`]}","metadata":{"properties":{"a":"`+strings.Repeat("x", 200_000)+`"}}}`, `200 {"id":1}`)
}
