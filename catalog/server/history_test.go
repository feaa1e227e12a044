package server_test

import (
	"fmt"
	"strings"
	"testing"

	"tidewater/catalog"
)

func TestTableOfATopicGetsNoTimeFromTheFuture(t *testing.T) {
	s, made := setup(t, mem())
	expect(t, s, 200, "POST "+tablesOfN+"/t", updates(setting(catalog.PropertyOffsets, "v1 0 topic@1")))
	const future = "32503680000000"
	add := fmt.Sprintf(`{"action":"add-snapshot","snapshot":{"snapshot-id":7,"sequence-number":1,"timestamp-ms":%s,"manifest-list":"%s/l.avro",
		"summary":{"operation":"append"}}},{"action":"set-snapshot-ref","ref-name":"main","type":"branch","snapshot-id":7}`, future, made.Metadata.Location())
	if answer := expect(t, s, 200, "POST "+tablesOfN+"/t", updates(add)); strings.Contains(answer, future) {
		t.Error(answer)
	}
}
