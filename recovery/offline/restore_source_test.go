package offline

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"tidewater/broker/cluster"
	"tidewater/internal/disk"
	"tidewater/internal/objstore"
	"tidewater/security/keyring"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

// A restore that names an incarnation does not fence a later one that becomes complete after the
// first check.
func TestRestoreFencesOnlyTheIncarnationThatItNames(t *testing.T) {
	store, newest := objstore.NewMem(time.Now), manifest.Layout{ClusterID: [16]byte{1}}
	complete := func(reason manifest.Reason) {
		var err error
		newest, err = manifest.TakeIncarnation(t.Context(), store, newest, newest.Incarnation, reason, "other")
		check(t, err)
		m := manifest.Metadata{Header: newest.Header(), Number: 1, Blob: new(cluster.View).EncodeWithSecrets()}
		check(t, manifest.PutNew(t.Context(), store, newest.Metadata(1), m.AppendTo(nil)))
	}
	complete(manifest.ReasonCreate)
	r := restorer{store: store, cfg: RestoreConfig{
		RestoreOptions: RestoreOptions{TakeOver: true, Replaces: 1},
		Topics:         func([]byte) ([]restore.Topic, error) { return nil, nil },
		// The restore reads the keys after its first check.
		Keys: func() *keyring.Ring { complete(manifest.ReasonRestore); return nil },
		FenceTables: func(context.Context, objstore.Store, manifest.Layout, []byte) error {
			return errors.New("the tables are fenced")
		},
	}}
	var err error
	r.fs, err = disk.NewOS(t.TempDir(), slog.Default())
	check(t, err)
	if _, err := r.find(t.Context()); !errors.Is(err, restore.ErrOtherSource) {
		t.Errorf("the restore has gone on: %v", err)
	}
	if err := manifest.CheckRoot(t.Context(), store, newest); err != nil {
		t.Errorf("incarnation %d: %v", newest.Incarnation, err)
	}
}
