package tables

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"tidewater/broker/cluster"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// The bucket denies access to one table, in any mode. The restore names it and continues with the
// next one. Only an outage fails the restore.
func TestRewindNamesTheTableThatIsDenied(t *testing.T) {
	for _, mode := range []string{"key_value", "value_schema_id_prefix"} {
		for _, cause := range []error{objstore.ErrDenied, objstore.ErrUnavailable} {
			var continued atomic.Bool
			store := &objstore.Fault{Store: objstore.NewMem(time.Now), Rule: func(call objstore.Call) (e objstore.Effect) {
				if strings.Contains(call.Key, "locked") {
					e.Err = cause
				}
				if strings.Contains(call.Key, "next") {
					continued.Store(true)
				}
				return e
			}}
			props := map[string]string{"tidewater.iceberg.mode": mode, "remote.storage.enable": "true"}
			r := Rewind{Bucket: &objstore.Config{Bucket: "lake"}, Store: store, Layout: manifest.Layout{ClusterID: [16]byte{1}, Incarnation: 2},
				Topics: []*cluster.Topic{{ID: record.TopicID{1}, Name: "locked", Configs: props}, {ID: record.TopicID{2}, Name: "next", Configs: props}}}
			_, _, faults, err := r.Match(t.Context())
			if errors.Is(cause, objstore.ErrUnavailable) {
				if !errors.Is(err, cause) {
					t.Errorf("%s: an outage returns %v", mode, err)
				}
			} else if err != nil || !continued.Load() || len(faults) != 1 || !strings.HasPrefix(faults[0], "topics.locked: ") {
				t.Errorf("%s: the faults are %q, and the next table was read: %t; %v", mode, faults, continued.Load(), err)
			}
		}
	}
}
