package publish

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"
	"golang.org/x/sync/semaphore"

	"tidewater/catalog"
	"tidewater/catalog/glue"
	"tidewater/catalog/tablefs"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/limit/memory"
	"tidewater/internal/tablename"
)

const (
	// KeptFor is how long a pointer stays readable after Glue has got a newer one.
	KeptFor = time.Hour
	// Property is the table property that names the catalog to which the table is published.
	Property  = snapshot.PropertyPublished
	tagPrefix = "tidewater-published-"
	// tagAgeMs keeps the table's own limit for the age of tags away from ours: 100 years.
	tagAgeMs = 100 * 365 * 24 * 3600 * 1000
	// tagsMax bounds the earlier publications that are kept, and those that one commit removes. Users
	// can make any number of tags with these names.
	tagsMax = 1000
)

// ErrForeign reports an entry in Glue that the publisher must not change.
var ErrForeign = errors.New("the broker leaves the table in Glue alone")

// Publisher publishes one topic's table.
type Publisher struct {
	Catalog catalog.Catalog
	FS      tablefs.FS
	Ident   catalog.Ident
	Owner   snapshot.Owner
	// Glue returns the client of a catalog by its name.
	Glue func(name string) (*glue.Client, error)
	Now  func() time.Time
	// Large is the turn for a table with large metadata, which the publishers to one catalog share.
	// Memory may be nil. Only Run uses them.
	Large  *semaphore.Weighted
	Memory *memory.Budget
}

const (
	// largeBytes is the size of metadata from which a publication needs Publisher.Large.
	largeBytes = 512 << 10
	// copiesFactor is about the memory that pinned takes for each byte of metadata.
	copiesFactor = 6
)

// load loads the table, and reserves the memory for its publication. Call release after it, unless
// there is an error.
func (p Publisher) load(ctx context.Context) (_ icetable.Metadata, release func(), _ error) {
	loaded, err := p.Catalog.LoadTable(ctx, p.Ident)
	if err != nil {
		return nil, nil, err
	}
	if loaded.MetadataBytes <= largeBytes {
		return loaded.Metadata, func() {}, nil
	}
	// Load it again after the wait, so that waiters keep no metadata.
	if err := p.Large.Acquire(ctx, 1); err != nil {
		return nil, nil, err
	}
	if loaded, err = p.Catalog.LoadTable(ctx, p.Ident); err == nil {
		if unclaim, ok := p.Memory.Claim(copiesFactor * loaded.MetadataBytes); ok {
			return loaded.Metadata, func() { unclaim(); p.Large.Release(1) }, nil
		}
		err = fmt.Errorf("the broker has too little free memory for %d bytes of table metadata: make them smaller, or raise its setting memory",
			loaded.MetadataBytes)
	}
	p.Large.Release(1)
	return nil, nil, err
}

// Run makes the catalog with the name to point at the table's current state. If the table was
// published to another catalog, Run first removes it there; with an empty name it does only that.
// The error wraps catalog.ErrNoTable while the topic has no table. Repeat Run after any error.
func (p Publisher) Run(ctx context.Context, to string) error {
	meta, release, err := p.load(ctx)
	if err != nil {
		return err
	}
	defer release()
	if owner, _ := snapshot.OwnerOf(meta); owner != p.Owner.Topic {
		return fmt.Errorf("%w: %s is not the topic's table yet", catalog.ErrNoTable, p.Ident)
	}
	// Users can write the property. A text that is no name must not get into errors and the log.
	if before := meta.Properties()[Property]; tablename.IsCatalog(before) && before != to {
		if meta, err = p.withdraw(ctx, before, meta); err != nil {
			return fmt.Errorf("remove the table from catalog %s: %w", before, err)
		}
	}
	if to == "" {
		return nil
	}
	client, err := p.Glue(to)
	// After a failure, the first turn completes the publication that has its tag.
	for turn, current := 0, false; turn < 2 && !current && err == nil; turn++ {
		meta, current, err = p.publish(ctx, client, to, meta)
	}
	if err != nil {
		return fmt.Errorf("catalog %s: %w", to, err)
	}
	return nil
}

// publish makes at most one publication. current reports that Glue has the table's state.
func (p Publisher) publish(ctx context.Context, client *glue.Client, to string, meta icetable.Metadata) (_ icetable.Metadata, current bool, _ error) {
	name := glue.NameOf(p.Ident)
	entry, err := client.Get(ctx, name)
	if err != nil {
		return nil, false, err
	}
	last, err := p.stateOf(name, entry)
	if err != nil {
		return nil, false, err
	}
	head, tags := headOf(meta), tagsOf(meta)
	if last.source == p.sourceOf(meta, head) && tags[last.number] == head {
		meta, err = p.retire(ctx, meta, last)
		return meta, true, err
	}
	number := last.number + 1
	// Without an entry, the tags say how far the numbers are. Users can make tags, too, so the limit
	// leaves room for later numbers.
	for n := range tags {
		if entry == nil && n < math.MaxUint32 {
			number = max(number, n)
		}
	}
	snapshot, tagged := tags[number]
	if !tagged {
		if meta, err = p.tag(ctx, meta, to, number); err != nil {
			return nil, false, err
		}
		snapshot = head
	}
	location, err := p.writeCopy(ctx, meta, number, snapshot)
	if err != nil {
		return nil, false, err
	}
	next := state{number: number, location: location, source: p.sourceOf(meta, snapshot), retired: last.retiredWith(tags, number, p.Now())}
	err = client.Put(ctx, name, entry, glue.Table{Location: meta.Location(), Schema: meta.CurrentSchema(), Parameters: p.parameters(next)})
	if err != nil {
		return nil, false, err
	}
	meta, err = p.retire(ctx, meta, next)
	return meta, snapshot == head, err
}

// sourceOf returns a text that changes when a new publication is due.
func (p Publisher) sourceOf(meta icetable.Metadata, snapshot int64) string {
	return fmt.Sprintf("%s %d %d %d %s", meta.TableUUID(), p.Owner.Incarnation, snapshot, meta.CurrentSchema().ID, meta.Location())
}

// headOf returns the id of main's snapshot, or 0.
func headOf(meta icetable.Metadata) int64 {
	if s := meta.CurrentSnapshot(); s != nil {
		return s.SnapshotID
	}
	return 0
}

func tagName(number int64) string { return tagPrefix + strconv.FormatInt(number, 10) }

// tagsOf returns the snapshots of the publications that have a tag, by their numbers.
func tagsOf(meta icetable.Metadata) map[int64]int64 {
	tags := map[int64]int64{}
	for name, ref := range meta.Refs() {
		if n, err := strconv.ParseUint(strings.TrimPrefix(name, tagPrefix), 10, 62); err == nil && name == tagName(int64(n)) {
			tags[int64(n)] = ref.SnapshotID
		}
	}
	return tags
}

// tag gives main's snapshot, if there is one, the tag of a new publication.
func (p Publisher) tag(ctx context.Context, meta icetable.Metadata, to string, number int64) (icetable.Metadata, error) {
	updates := []icetable.Update{icetable.NewSetPropertiesUpdate(ice.Properties{Property: to})}
	if head := headOf(meta); head != 0 {
		updates = append(updates, icetable.NewSetSnapshotRefUpdate(tagName(number), head, icetable.TagRef, tagAgeMs, -1, -1))
	}
	return p.commit(ctx, meta, updates, icetable.AssertRefSnapshotID(tagName(number), nil))
}

func (p Publisher) commit(ctx context.Context, meta icetable.Metadata, updates []icetable.Update, more ...icetable.Requirement) (icetable.Metadata, error) {
	meta, _, err := p.Catalog.CommitTable(ctx, p.Ident, append(more, icetable.AssertTableUUID(meta.TableUUID())), updates)
	if err != nil {
		return nil, fmt.Errorf("change the tags of table %s: %w", p.Ident, err)
	}
	return meta, nil
}

// retire removes the publications before s that no engine may use any more.
func (p Publisher) retire(ctx context.Context, meta icetable.Metadata, s state) (icetable.Metadata, error) {
	return p.remove(ctx, meta, nil, func(number int64) bool {
		return number < s.number && p.Now().Sub(s.retired[number]) > KeptFor
	})
}

// remove deletes the copies of some publications, and then their tags. A tag that is left by a
// failure makes the next run try again.
func (p Publisher) remove(ctx context.Context, meta icetable.Metadata, updates []icetable.Update, goes func(int64) bool) (icetable.Metadata, error) {
	for _, number := range slices.Sorted(maps.Keys(tagsOf(meta))) {
		if goes(number) && len(updates) < tagsMax {
			updates = append(updates, icetable.NewRemoveSnapshotRefUpdate(tagName(number)))
		}
	}
	if len(updates) == 0 {
		return meta, nil
	}
	if err := p.deleteCopies(ctx, meta, goes); err != nil {
		return nil, err
	}
	return p.commit(ctx, meta, updates)
}

// withdraw ends the publication to a catalog.
func (p Publisher) withdraw(ctx context.Context, from string, meta icetable.Metadata) (icetable.Metadata, error) {
	if err := p.Unlist(ctx, from); err != nil {
		return nil, err
	}
	return p.remove(ctx, meta, []icetable.Update{icetable.NewRemovePropertiesUpdate([]string{Property})}, func(int64) bool { return true })
}

// Unlist deletes the topic's entry in a catalog, unless the publisher must not change it.
func (p Publisher) Unlist(ctx context.Context, from string) error {
	client, err := p.Glue(from)
	if err != nil {
		return err
	}
	name := glue.NameOf(p.Ident)
	entry, err := client.Get(ctx, name)
	if entry == nil {
		return err
	}
	if _, foreign := p.stateOf(name, entry); foreign != nil {
		return nil
	}
	return client.Delete(ctx, name)
}
