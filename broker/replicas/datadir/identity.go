package datadir

import (
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"tidewater/broker/cluster"
	"tidewater/internal/disk"
	"tidewater/internal/featurelevel"
)

// IdentityFile says which cluster a data directory belongs to and in which of
// its lives.
const IdentityFile = "identity.json"

// Identity is what IdentityFile holds. It must be known before anything is
// opened: it stands in the header of every file. A directory whose broker has
// not found its cluster yet has one without a cluster.
type Identity struct {
	Version     int      `json:"version"`
	ClusterID   [16]byte `json:"-"`
	Cluster     string   `json:"cluster_id,omitempty"` // as clients see it
	Incarnation uint64   `json:"incarnation,omitempty"`
	NodeID      int32    `json:"node_id"`
	// Disk names this directory, once and for all: what was promised by a
	// broker with another disk was not promised by this one.
	Disk DiskID `json:"disk_id"`
	// Disks are all data directories of the broker, the first of them first; nil
	// where there is one.
	Disks []diskLocation `json:"disks,omitempty"`
	// Boot is how often this directory was opened. It counts up before the
	// bucket is touched, so that no tail series of an earlier life is claimed
	// again, even after the bucket has forgotten it.
	Boot uint32 `json:"boot"`
	// Session tells this start of the broker from every other one, of this
	// directory or one that was lost: it rises, by the clock where that is
	// ahead.
	Session uint64 `json:"session"`
	// InBucket: the cluster has begun to use a bucket. Without it, or with one
	// that does not know the cluster, archived records would be out of reach
	// while everything else seemed well.
	InBucket bool `json:"in_bucket"`
	// Rehearsal: the directory was restored with Config.Rehearse, and never writes to the bucket.
	Rehearsal bool `json:"rehearsal,omitempty"`
	// Controller is the broker's place in the controller's group, nil until it
	// has one. Only a recovery from a lost majority changes it.
	Controller *membership `json:"controller,omitempty"`
}

// diskLocation is one of several data directories.
type diskLocation struct {
	ID  DiskID `json:"disk_id"`
	Dir string `json:"dir"` // where it was last
	// Session is of the start at which its journal was opened last, 0 before.
	Session uint64 `json:"session"`
}

// same reports whether both are the same disk.
func (d diskLocation) same(o diskLocation) bool { return d.ID == o.ID }

// membership is cluster.Membership without what the identity says already.
type membership struct {
	Replica   uint64   `json:"replica"`
	Founder   bool     `json:"founder"`
	Restoring bool     `json:"restoring,omitempty"`
	Members   []member `json:"members"`
}

type member struct {
	Node    int32  `json:"node"`
	Replica uint64 `json:"replica"`
	Disk    DiskID `json:"disk_id"`
	Addr    string `json:"rpc_addr,omitempty"`
}

// DiskID is a data directory's name, in hexadecimal digits.
type DiskID [16]byte

// MarshalText implements encoding.TextMarshaler.
func (d DiskID) MarshalText() ([]byte, error) { return hex.AppendEncode(nil, d[:]), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (d *DiskID) UnmarshalText(text []byte) error {
	if hex.DecodedLen(len(text)) != len(d) {
		return fmt.Errorf("%q is no disk id", text)
	}
	_, err := hex.Decode(d[:], text)
	return err
}

// identityVersion is the lowest feature level, so that LoadIdentity refuses a directory below it.
const identityVersion = featurelevel.Min

// Known reports whether the directory belongs to a cluster.
func (i *Identity) Known() bool { return i.Cluster != "" }

// InCluster is the cluster and its incarnation.
func (i *Identity) InCluster() cluster.Identity {
	return cluster.Identity{ClusterID: i.ClusterID, Incarnation: i.Incarnation}
}

// Membership is the broker's place in the controller's group, nil for none yet.
func (i *Identity) Membership() *cluster.Membership {
	if i.Controller == nil {
		return nil
	}
	m := &cluster.Membership{Identity: i.InCluster(), Node: i.NodeID, Disk: i.Disk, Replica: i.Controller.Replica,
		Founder: i.Controller.Founder, Restoring: i.Controller.Restoring}
	for _, o := range i.Controller.Members {
		m.Members = append(m.Members, cluster.Member{Node: o.Node, Replica: o.Replica, Disk: o.Disk, Addr: o.Addr})
	}
	return m
}

// Join sets the broker's membership, which lasts once the identity is saved.
func (i *Identity) Join(m *cluster.Membership) {
	i.ClusterID, i.Cluster, i.Incarnation = m.ClusterID, cluster.FormatID(m.ClusterID), m.Incarnation
	i.Controller = &membership{Replica: m.Replica, Founder: m.Founder, Restoring: m.Restoring}
	for _, o := range m.Members {
		i.Controller.Members = append(i.Controller.Members, member{Node: o.Node, Replica: o.Replica, Disk: o.Disk, Addr: o.Addr})
	}
}

// LoadIdentity reads a data directory's identity, false if it has none. The error is
// featurelevel.ErrTooOld for a directory that is too old for this build.
func LoadIdentity(dir string) (Identity, bool, error) {
	path := filepath.Join(dir, IdentityFile)
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return Identity{}, false, nil
	}
	if err != nil {
		return Identity{}, false, fmt.Errorf("read %s: %w", path, err)
	}
	// The version comes first: the other fields of another version may not fit into Identity.
	var head struct{ Version int }
	switch err := json.Unmarshal(text, &head); {
	case err != nil:
		return Identity{}, false, fmt.Errorf("read %s: %w", path, err)
	case head.Version < 1 || head.Version > identityVersion:
		return Identity{}, false, fmt.Errorf("%s has version %d, this build reads %d: use the build that wrote it", path, head.Version, identityVersion)
	case head.Version < featurelevel.Min:
		return Identity{}, false, featurelevel.TooOld("data directory " + dir)
	}
	var i Identity
	if err := json.Unmarshal(text, &i); err != nil {
		return Identity{}, false, fmt.Errorf("read %s: %w", path, err)
	}
	if !i.Known() {
		return i, true, nil
	}
	if i.ClusterID, err = cluster.ParseID(i.Cluster); err != nil {
		return Identity{}, false, fmt.Errorf("read %s: %w", path, err)
	}
	return i, true, nil
}

// CheckLevels returns featurelevel.ErrTooOld if one of the directories is too old for this build.
// Call it before anything writes there: even a lock rewrites a file. Lock reports other faults.
func CheckLevels(dirs ...string) error {
	for _, dir := range dirs {
		if _, _, err := LoadIdentity(dir); errors.Is(err, featurelevel.ErrTooOld) {
			return err
		}
	}
	return nil
}

// NewIdentity returns the identity of a directory that belongs to no cluster yet.
func NewIdentity(node int32) Identity {
	i := Identity{NodeID: node}
	_, _ = rand.Read(i.Disk[:]) // never fails
	return i
}

// begin counts a start of the broker.
func (i *Identity) begin(now time.Time) {
	i.Boot++
	i.Session = max(i.Session+1, uint64(max(now.UnixMilli(), 0)))
}

// NewCluster makes the identity of a new cluster.
func NewCluster() cluster.Identity {
	id := cluster.Identity{Incarnation: 1}
	// A leading '-' would read as a flag wherever the id is typed.
	for id.ClusterID == [16]byte{} || cluster.FormatID(id.ClusterID)[0] == '-' {
		_, _ = rand.Read(id.ClusterID[:]) // never fails
	}
	return id
}

// Save writes the identity so that it lasts.
func (i Identity) Save(dir string) error {
	i.Version = identityVersion
	text, err := json.MarshalIndent(i, "", "  ")
	if err != nil {
		return err
	}
	return WriteFile(filepath.Join(dir, IdentityFile), append(text, '\n'))
}

// WriteFile replaces a small file so that after a crash the old or the new one
// is there, whole.
func WriteFile(path string, text []byte) error {
	f, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".new-*")
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	_, err = f.Write(text)
	err = errors.Join(err, f.Sync(), f.Close())
	if err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err == nil {
		err = disk.SyncDir(filepath.Dir(path))
	}
	if err != nil {
		return errors.Join(fmt.Errorf("write %s: %w", path, err), os.Remove(f.Name()))
	}
	return nil
}
