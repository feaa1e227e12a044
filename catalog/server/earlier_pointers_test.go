package server

import (
	"errors"
	"testing"
)

// The pointers of earlier builds do not say where the metadata file was. A topic's table is pinned
// to its location all the same. Another table may have been registered from anywhere.
func TestPointerOfAnEarlierBuildPinsATopicsTable(t *testing.T) {
	const own, other = "s3://lake/warehouse/ns/t", "s3://lake/warehouse/ns/other"
	p := places{&Config{Root: "s3://lake", Prefix: "warehouse"}}
	for _, test := range []struct {
		topic, location string
		refused         bool
	}{{"id", own, false}, {"id", other, true}, {"", own, false}, {"", other, false}} {
		err := p.checkUnmoved(record{Metadata: own + "/metadata/1.metadata.json", Topic: test.topic}, test.location)
		if errors.Is(err, errBadMetadata) != test.refused {
			t.Errorf("%+v: error is %v", test, err)
		}
	}
}
