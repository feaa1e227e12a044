package restore_test

import (
	"testing"
	"time"

	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

// A mount must begin with the newest manifest even if a list lacks it. An older one lacks records.
func TestOpenStoredFindsManifestsThatAListLacks(t *testing.T) {
	store := &objstore.Fault{Store: objstore.NewMem(time.Now)}
	dir := manifest.Dir{Layout: manifest.Layout{ClusterID: [16]byte{1}, Incarnation: 1}, Topic: "orders", ID: record.PartitionID{Topic: record.TopicID{1}}}
	for _, writer := range []string{"a", "b", "c"} {
		if err := restore.CloseLog(t.Context(), store, dir, writer); err != nil {
			t.Fatal(err)
		}
	}
	store.Rule = func(objstore.Call) objstore.Effect { return objstore.Effect{StaleBy: 2} }
	s, err := restore.OpenStoredLog(t.Context(), store, dir)
	if err != nil {
		t.Fatal(err)
	}
	if s.Manifest != 3 {
		t.Errorf("the log begins with manifest %d, want 3", s.Manifest)
	}
}
