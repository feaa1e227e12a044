package snapshot

import (
	"strings"
	"testing"

	"tidewater/catalog"
	"tidewater/internal/record"
)

// The names of tables that made room are not longer than catalogs take.
func TestNamesHaveRoomForTheirSuffix(t *testing.T) {
	long := catalog.Ident{Namespace: catalog.Namespace{"topics"}, Name: strings.Repeat("x", catalog.LevelBytesMax-len(DeadSuffix))}
	for _, name := range Names(long, record.TopicID{1}) {
		if err := name.Validate(); err != nil {
			t.Error(err)
		}
	}
}
