package offline

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"tidewater/broker/replicas/datadir"
	"tidewater/internal/disk"
	"tidewater/internal/objstore"
	"tidewater/tiering/manifest"
)

// A promote runs on one broker of a read replica. The other brokers then join that one:
//
//	the promoted broker           bucket          each other broker of the read replica
//	  starts the writable cluster
//	  ├─ Join.Publish ──────────────►│◄────────── FindJoin, while it runs and while it starts
//	  │                                           Join.Stage: join.json
//	  │                                           SwitchToJoin deletes the replica's files
//	  │◄───────────────────────────────────────── joins as a broker with an empty directory
//
// The Join stays in the bucket, so a broker that was down during the promote finds it later.
const (
	// JoinFile has a Join.
	JoinFile    = "join.json"
	joinVersion = 1
)

// Join tells the brokers of a read replica where the cluster is that a promote has made of it.
type Join struct {
	Version int `json:"version"`
	// Replica is the id of the read replica's own cluster.
	Replica string `json:"replica"`
	// Addr is the promoted broker's address for other brokers.
	Addr   string        `json:"rpc_addr"`
	Report PromoteReport `json:"report"`
}

func joinKey(l manifest.Layout, replica string) string {
	return l.Prefix() + "handover/replica-" + replica
}

// Publish stores the Join in the bucket. l is the promoted incarnation.
func (j *Join) Publish(ctx context.Context, store objstore.Store, l manifest.Layout) error {
	j.Version = joinVersion
	text, err := json.Marshal(j)
	if err != nil {
		return err
	}
	return store.Put(ctx, joinKey(l, j.Replica), text)
}

// FindJoin returns the Join for a read replica in the newest incarnation of its source, nil if
// there is none.
func FindJoin(ctx context.Context, store objstore.Store, source manifest.Layout, replica string) (*Join, error) {
	newest, err := manifest.NewestIncarnation(ctx, store, source)
	if err != nil || newest <= 1 {
		return nil, err
	}
	key := joinKey(source.At(newest), replica)
	text, err := store.Get(ctx, key, 0, -1)
	if errors.Is(err, objstore.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var j Join
	if err := json.Unmarshal(text, &j); err != nil || j.Version != joinVersion || j.Replica != replica || j.Addr == "" || j.Report.Restore == nil {
		return nil, fmt.Errorf("read %s: it is damaged, or from a newer build: start this broker with 'tidewater broker' on an empty data directory", key)
	}
	return &j, nil
}

// Stage decides that the next start on the data directory dir joins the promoted cluster.
func (j *Join) Stage(dir string) error {
	text, err := json.Marshal(j)
	if err != nil {
		return err
	}
	return datadir.WriteFile(filepath.Join(dir, JoinFile), text)
}

// SwitchToJoin deletes a read replica's files if a Join was staged, and continues a switch that was
// cut off. It returns the Join that applies to the directory, nil if none does.
func SwitchToJoin(dir string) (*Join, error) {
	var j Join
	if found, err := readPlan(filepath.Join(dir, JoinFile), joinVersion, &j); !found || j.Report.Restore == nil {
		return nil, err
	}
	id, _, err := datadir.LoadIdentity(dir)
	switch {
	case err != nil:
		return nil, err
	case !id.Known() || id.Cluster == j.Report.Restore.ClusterID:
		return &j, nil
	case id.Cluster != j.Replica || id.InBucket:
		return nil, nil // the directory has been used for another cluster since
	}
	unlock, err := disk.Lock(dir)
	if err != nil {
		return nil, err
	}
	defer unlock()
	if err := runSteps(joinSteps(dir)); err != nil {
		return nil, fmt.Errorf("delete the files of the promoted read replica in %s: %w; remove the cause and start the broker again", dir, err)
	}
	return &j, nil
}

// joinSteps deletes the files of a read replica, which have no records. The identity goes last:
// while it is there, the next start runs all steps again.
func joinSteps(dir string) (steps []func() error) {
	for _, name := range []string{PromoteDir, datadir.ControllerDir, datadir.PartitionsDir, datadir.ArrivalsDir, datadir.JournalEndFile,
		datadir.JournalDir, datadir.SpoolDir, datadir.IdentityFile} {
		steps = append(steps, func() error { return errors.Join(os.RemoveAll(filepath.Join(dir, name)), disk.SyncDir(dir)) })
	}
	return steps
}
