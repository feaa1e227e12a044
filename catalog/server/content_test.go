package server_test

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"

	"tidewater/catalog/server"
)

func secured(c *server.Config) {
	user(c)
	c.Secured, c.MoreProperties = true, []string{"team.*"}
}

func setting(name, value string) string {
	return fmt.Sprintf(`{"action":"set-properties","updates":{%q:%q}}`, name, value)
}

// No request stores a property that could configure an engine.
func TestOnlyHarmlessPropertiesAreStored(t *testing.T) {
	store := mem()
	_, made := setup(t, store)
	s, folder := open(t, store, secured), made.Metadata.Location()
	for _, name := range []string{"s3.signer.uri", "py-io-impl", "uri", "write.location-provider.impl", "write.data.path", "unheard-of", "team"} {
		set := setting(name, folder+"x")
		for request, body := range map[string]string{
			"POST " + tablesOfN:            fmt.Sprintf(`{"name":"x","properties":{%q:"x"},%s}`, name, oneColumn),
			"POST " + tablesOfN + "/t":     updates(set),
			"POST /v1/transactions/commit": `{"table-changes":[{"identifier":{"namespace":["n"],"name":"t"},"updates":[` + set + `]}]}`,
		} {
			wantIn(t, expect(t, s, 403, request, body), name)
		}
	}
	for _, name := range []string{"comment", "write.parquet.compression-codec", "write.data.path", "user.x", "team.x"} {
		wantIn(t, expect(t, s, 200, "POST "+tablesOfN+"/t", updates(setting(name, folder+"/x"))), name)
	}
	expect(t, s, 403, "POST /v1/namespaces", `{"namespace":["m"],"properties":{"location":"`+folder+`"}}`)
	expect(t, s, 403, "POST /v1/namespaces/n/properties", `{"updates":{"location":"`+folder+`"}}`)
	expect(t, s, 200, "POST /v1/namespaces/n/properties", `{"updates":{"location":"s3://tidewater/warehouse/n"}}`)
}

// A table that has such a property already stays usable, and no answer has the property.
func TestOnlyHarmlessPropertiesAreReturned(t *testing.T) {
	store := mem()
	unsecured, _ := setup(t, store)
	expect(t, unsecured, 200, "POST "+tablesOfN+"/t", updates(setting("s3.signer.uri", "http://elsewhere"), setting("owner", "ada")))
	s := open(t, store, secured)
	for request, body := range map[string]string{
		"GET " + tablesOfN + "/t": "", "GET " + tablesOfN + "/t?snapshots=refs": "", "POST " + tablesOfN + "/t": updates(setting("comment", "x")),
	} {
		if text := expect(t, s, 200, request, body); strings.Contains(text, "elsewhere") || !strings.Contains(text, `"owner":"ada"`) {
			t.Errorf("%s returns %s", request, text)
		}
	}
	expect(t, s, 200, "POST "+tablesOfN+"/t", updates(`{"action":"remove-properties","removals":["s3.signer.uri"]}`))
}

func TestPathsOfAUserStayInTheFolder(t *testing.T) {
	store := mem()
	_, made := setup(t, store)
	s, folder := open(t, store, secured), made.Metadata.Location()
	for _, update := range []string{
		`{"action":"add-snapshot","snapshot":{"snapshot-id":1,"sequence-number":1,"timestamp-ms":` + fmt.Sprint(time.Now().UnixMilli()) +
			`,"manifest-list":%q,"summary":{"operation":"append"}}}`,
		`{"action":"set-statistics","snapshot-id":1,"statistics":{"snapshot-id":1,"statistics-path":%q,"file-size-in-bytes":9,` +
			`"file-footer-size-in-bytes":1,"blob-metadata":[]}}`,
		`{"action":"set-partition-statistics","partition-statistics":{"snapshot-id":1,"statistics-path":%q,"file-size-in-bytes":9}}`,
	} {
		for _, uri := range []string{"http://elsewhere/x", "/etc/passwd", folder + "x/x", folder + "/../x", folder + "/%2e%2e/x", folder + "/x?s3_endpoint=e"} {
			expect(t, s, 403, "POST "+tablesOfN+"/t", updates(fmt.Sprintf(update, uri)))
		}
		expect(t, s, 200, "POST "+tablesOfN+"/t", updates(fmt.Sprintf(update, folder+"/metadata/x")))
	}
}

// A request that names thousands of levels costs no more than some copies of its path.
func TestDeepNamespaceIsCheap(t *testing.T) {
	s, deep := open(t, mem(), secured), "/v1/namespaces/n"+strings.Repeat("%1Fn", 15_000)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	wantIn(t, expect(t, s, 400, "POST "+deep+"/properties", `{"updates":{"location":"x"}}`), "levels")
	ask(t, s, "POST", deep+"/tables", tableAt("x", "warehouse/n/x-0123abcd", false), "Authorization", "Bearer x")
	ask(t, s, "GET", deep+"/tables/t", "", "Authorization", "Bearer x")
	if runtime.ReadMemStats(&after); after.TotalAlloc-before.TotalAlloc > 64<<20 {
		t.Errorf("three requests have allocated %d MiB", (after.TotalAlloc-before.TotalAlloc)>>20)
	}
}
