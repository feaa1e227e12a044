package snapshot

import (
	"context"
	"encoding/hex"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"tidewater/catalog"
	"tidewater/catalog/tablefs"
	"tidewater/iceberg/translate"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// Config says where the tables of one topic are, and how their files are written.
type Config struct {
	Catalog catalog.Catalog
	FS      tablefs.FS
	// Ident is the name of the topic's table.
	Ident catalog.Ident
	Owner Owner
	// External means that the catalog is not the cluster's own. Ident is then the name of
	// the topic's first table there, and RestoreWindow must be nil.
	External bool

	// Sources returns the partitions, each on its leader, sorted by partition.
	Sources func() []translate.Source
	// RestoreWindow returns how far back a restore can go. A table keeps the snapshot before a
	// user's change or a removal of rows for that long. Nil: that snapshot expires like any other.
	RestoreWindow func() time.Duration
	// MayHave returns nil if, by the cluster's newest state, the committer's topic exists, and
	// topic owner, whose table has that name, does not need it (zero: there is none). It is
	// called before a table is made, or another topic's is renamed. Nil: no table is renamed.
	MayHave func(ctx context.Context, table catalog.Ident, owner record.TopicID) error
	// Point is server.Server.PointTable. Nil: the table cannot be rebuilt.
	Point func(ctx context.Context, ident, sibling catalog.Ident, topicID, from, to string) error
	// CheckEdits is deviation.CheckEdits. Nil checks nothing.
	CheckEdits func(context.Context, *Table) error

	Now func() time.Time
	// Random returns 64 random bits; for snapshot ids and names.
	Random func() uint64
	Log    *slog.Logger
	// Translate bounds files and memory; FS, Name and Log are filled in.
	Translate translate.Config
	Faults    Faults
}

// Table returns a table of the topic that is not loaded.
func (c *Config) Table(ident catalog.Ident) *Table { return &Table{Config: c, Ident: ident} }

// EnsureNamespace creates the namespace of the topic's tables, unless it exists.
func (c *Config) EnsureNamespace(ctx context.Context) error {
	if err := c.Catalog.EnsureNamespace(ctx, c.Ident.Namespace, nil); err != nil {
		return fmt.Errorf("ensure namespace %s: %w", c.Ident.Namespace, err)
	}
	return nil
}

// NewID returns an id for a new snapshot.
func (c *Config) NewID() int64 { return int64(c.Random() >> 1) }

// NewName returns a name for a new file.
func (c *Config) NewName() string { return RandomName(c.Random) }

// RandomName returns a unique name for an object.
func RandomName(random func() uint64) string { return fmt.Sprintf("%016x%016x", random(), random()) }

// Wrote reports whether path has the place and name of a committer's data file, in the table at
// location.
func Wrote(location, path string) bool {
	id, inTable := strings.CutPrefix(path, location+"/data/")
	id, isParquet := strings.CutSuffix(id, ".parquet")
	_, err := hex.DecodeString(id)
	return inTable && isParquet && err == nil && len(id) == len(RandomName(func() uint64 { return 0 }))
}

// LogOffsets returns the offsets of a partition's log. The error wraps ErrLogUnread.
func (c *Config) LogOffsets(p int32) (o logio.Offsets, err error) {
	err = logio.ErrNotAvailable
	for _, s := range c.Sources() {
		if s.ID().Partition == p {
			o, err = s.Offsets()
		}
	}
	if err != nil {
		return o, fmt.Errorf("%w: read offsets of partition %d: %w", ErrLogUnread, p, err)
	}
	return o, nil
}

// MayWrite returns nil if the topic exists by the cluster's newest state, so that it may get a
// table with this name. A broker that is cut off from the others does not learn of a deletion.
func (c *Config) MayWrite(ctx context.Context, name catalog.Ident) error {
	if c.MayHave == nil {
		return nil
	}
	return c.MayHave(ctx, name, record.TopicID{})
}

// Faults plants errors that checkers must find; for tests only.
type Faults struct {
	// CommitPastBucket lets commits pass the end of the bucket.
	CommitPastBucket bool
	// CommitStaleMerge commits a merge although another writer has replaced its sources.
	CommitStaleMerge bool
	// AcceptLateOutput commits the files of an earlier task of another broker.
	AcceptLateOutput bool
	// The rest are for tables with one row per key. DeleteAsAppend gives snapshots with deletes the
	// operation "append". KeepPositions uses the positions of a commit's first attempt in the others.
	// DeleteInNewPartition puts delete files into the table partition of the new rows.
	DeleteAsAppend, KeepPositions, DeleteInNewPartition bool
	// PassMissedRecords continues after records that were removed unread. TruncateUpserts goes back as
	// other tables do.
	PassMissedRecords, TruncateUpserts bool
}
