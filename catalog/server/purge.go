package server

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"tidewater/catalog/tablefs"
	"tidewater/internal/guard"
	"tidewater/internal/limit/turns"
	"tidewater/internal/objstore"
	"tidewater/internal/observe/loglimit"
)

// Purging a table deletes its files a while after the table was dropped:
//
//	DropTable   purge object, then the pointer that says "dropped"
//	            … grace: readers finish, and a mistake can be mended by registering the table
//	Purge       data files ▸ manifests ▸ manifest lists, statistics ▸ metadata files ▸ purge object
//
// The purge object comes first and goes last, and names are deleted after what they name. So
// a purge that was cut off at any point is found again and goes on.

const (
	purgeDir    = ".purge/" // below the warehouse; no namespace has a folder with a dot
	purgeFormat = "tidewater.catalog.purge"
	// purgeBatch is how many objects are deleted with one request, the maximum of S3.
	purgeBatch = 1000
	// purgePathBytesMax limits the locations of the manifests that a purge keeps in memory. It is
	// enough for 190,000.
	purgePathBytesMax = 64 << 20
)

func (s *Server) purgeKey(commit string) string { return s.cfg.Prefix + "/" + purgeDir + commit }

// markPurge records that the table which drop will drop has to be purged.
func (s *Server) markPurge(ctx context.Context, drop record, atOnce bool) error {
	r := s.newRecord(purgeFormat, drop.Number)
	r.pointLike(drop)
	r.Commit, r.AtOnce = drop.Commit, atOnce
	body, err := r.encode()
	if err != nil {
		return err
	}
	key := s.purgeKey(drop.Commit)
	// The name is unique, so an object found there is this one, whose reply was lost.
	if err := s.cfg.Store.PutIfAbsent(ctx, key, body); err != nil && !errors.Is(err, objstore.ErrExists) {
		return storeError("write", key, err)
	}
	return nil
}

// Purge deletes the files of tables that were dropped with purge at least grace ago, by the store's
// clock. It returns the number of these tables. A table that is in the catalog again keeps its
// files. One caller is enough, but several do no harm. Large manifests count for the turns.Job of
// ctx.
func (s *Server) Purge(ctx context.Context, grace time.Duration) (int, error) {
	due, err := s.duePurges(ctx, grace)
	if len(due) == 0 {
		return 0, err
	}
	faults := []error{err}
	all, err := s.living(ctx, nil)
	if err != nil {
		return 0, err
	}
	purged := 0
	for _, r := range due {
		alive := all.tables[tableIdentity{r.Table, s.locationPolicy.folderOf(r.record)}]
		if alive && r.young {
			// Read the pointer after the purge object, because the table may be dropped at this moment.
			continue
		}
		if !alive {
			// The library decodes a user's manifests, and would panic again after each restart.
			if err := guard.Call(func() error { return s.purge(ctx, r.record, all) }); errors.Is(err, objstore.ErrDeleteRefused) {
				return purged, err // so are those of the other tables
			} else if err != nil {
				faults = append(faults, fmt.Errorf("purge table with metadata %s: %w", r.Metadata, err))
				continue
			}
			purged++
		}
		if err := s.deletePurge(ctx, r.record); err != nil {
			return purged, err
		}
	}
	return purged, errors.Join(faults...)
}

// deletePurge deletes the purge object of a drop.
func (s *Server) deletePurge(ctx context.Context, drop record) error {
	if err := s.cfg.Store.Delete(ctx, s.purgeKey(drop.Commit)); err != nil {
		return storeError("delete", s.purgeKey(drop.Commit), err)
	}
	return nil
}

// duePurge is a purge object that is due.
type duePurge struct {
	record
	young bool // it was written less than the grace ago, and needs none
}

// duePurges returns the purge objects that are due. With an error, it may still return some.
func (s *Server) duePurges(ctx context.Context, grace time.Duration) (due []duePurge, err error) {
	// Most passes find no object, and need no clock.
	clock := sync.OnceValues(func() (time.Time, error) { return s.cfg.Store.Now(ctx) })
	var noClock error
	faults := s.eachPurge(ctx, func(written time.Time, r record) {
		var now time.Time
		now, noClock = clock()
		if young := now.Sub(written) < grace; (r.AtOnce || !young) && s.fenced(r) == nil {
			due = append(due, duePurge{r, young})
		}
	})
	if noClock != nil {
		return nil, storeError("read the clock for", s.purgeKey(""), noClock)
	}
	return due, faults
}

// eachPurge calls fn for all purge objects that can be read. The error is that of the others.
func (s *Server) eachPurge(ctx context.Context, fn func(written time.Time, r record)) error {
	prefix := s.purgeKey("")
	var faults []error
	for after := ""; ; {
		page, err := s.cfg.Store.List(ctx, prefix, after, 1000)
		if err != nil {
			return errors.Join(append(faults, storeError("list", prefix, err))...)
		}
		records, unread := make([]record, len(page.Objects)), make([]error, len(page.Objects))
		err = s.cfg.Concurrent.Run(ctx, len(records), func(ctx context.Context, i int) error {
			records[i], unread[i] = s.purgeRecord(ctx, page.Objects[i].Key)
			return nil
		})
		faults = append(faults, err, errors.Join(unread...))
		for i, o := range page.Objects {
			if after = o.Key; records[i].Number != 0 {
				fn(o.LastModified, records[i])
			}
		}
		if !page.More {
			return errors.Join(faults...)
		}
	}
}

// unmarkPurge deletes the purge objects of a table that is in the catalog again. It may be dropped
// once more, without purge, or with a new time of grace.
func (s *Server) unmarkPurge(ctx context.Context, id string) error {
	var keys []string
	err := s.eachPurge(ctx, func(_ time.Time, r record) {
		if r.Table == id {
			keys = append(keys, s.purgeKey(r.Commit))
		}
	})
	if len(keys) == 0 {
		return err
	}
	return errors.Join(err, s.cfg.Store.Delete(ctx, keys...))
}

// purgeRecord reads a purge object. It returns the zero record if the object does not exist.
func (s *Server) purgeRecord(ctx context.Context, key string) (record, error) {
	b, err := s.cfg.Store.Get(ctx, key, 0, recordBytesMax+1)
	if errors.Is(err, objstore.ErrNotFound) {
		return record{}, nil
	}
	if err != nil {
		return record{}, storeError("read", key, err)
	}
	r, err := decodeRecord(b, purgeFormat)
	if err != nil {
		return record{}, fmt.Errorf("read %s: %w", key, err)
	}
	return r, nil
}

// tableIdentity identifies a table. The uuid alone does not: a user can create a table with any
// uuid.
type tableIdentity struct{ uuid, folder string }

// liveTables has the ids of the tables in the catalog, and the folders of their files.
type liveTables struct {
	tables     map[tableIdentity]bool
	folders    folderMap
	namespaces int // including dropped ones
}

// living reads the pointers of all tables. It skips those that are unchanged since the reading
// last, and then has only their folders. last may be nil. With an error, it may return a part.
func (s *Server) living(ctx context.Context, last folderMap) (*liveTables, error) {
	newest, namespaces, err := s.tableDirs(ctx)
	if err != nil {
		return nil, err
	}
	all := &liveTables{tables: map[tableIdentity]bool{}, folders: folderMap{}, namespaces: namespaces}
	var changed []string
	for _, dir := range slices.Sorted(maps.Keys(newest)) {
		if known := last[dir]; known.number != 0 && known.number == newest[dir] {
			all.folders[dir] = known
		} else {
			changed = append(changed, dir)
		}
	}
	var mu sync.Mutex // guards all
	var arrivals arrivals
	return all, s.cfg.Concurrent.Run(ctx, len(changed), func(ctx context.Context, i int) error {
		dir := changed[i]
		r, err := s.listedPointer(ctx, dir, newest[dir])
		if err != nil || r.Number == 0 || r.corrupt != nil {
			return err
		}
		known, alive := knownFolder{number: r.Number, view: r.holds(aView)}, !r.Dropped
		if r.Dropped {
			if alive, err = s.moving(ctx, r, &arrivals); alive {
				known.number = 0 // the rename can end without another pointer here
			}
		}
		mu.Lock()
		defer mu.Unlock()
		if alive {
			known.folder, known.topic = s.locationPolicy.folderOf(r), r.Topic
			all.tables[tableIdentity{r.Table, known.folder}] = true
		}
		all.folders[dir] = known
		return err
	})
}

// purge deletes the files of one table.
type purge struct {
	s      *Server
	folder *tablefs.Folder
	keys   []string // to be deleted
	left   int      // files that the table names and that are not its own
}

func (s *Server) purge(ctx context.Context, r record, all *liveTables) error {
	key, err := s.cfg.key(r.Metadata)
	if err != nil {
		return nil //nolint:nilerr // it is in another bucket, and so are the table's files
	}
	e, err := s.readMetadata(ctx, r.Metadata, r.Metadata)
	if err == nil {
		err = s.locationPolicy.checkUnmoved(r, e.metadata.Location())
	}
	if errors.Is(err, errBadMetadata) {
		if _, err := s.cfg.Store.Head(ctx, key); errors.Is(err, objstore.ErrNotFound) {
			return nil // it goes last: all is done
		}
		s.cfg.Log.Warn("the metadata of a dropped table cannot be read; its files stay", "error", err)
		return nil
	}
	if err != nil {
		return err
	}
	m := e.metadata
	if value, set := m.Properties()[table.GCEnabledKey]; set && !strings.EqualFold(value, "true") {
		// Other tables may use the files. As in Iceberg's Java library, any other value means false.
		s.cfg.Log.Info("kept the files of a dropped table, because it has gc.enabled=false", "location", m.Location(), "uuid", r.Table)
		return nil
	}
	p := &purge{s: s, folder: s.locationPolicy.files().Folder(m.Location())}
	p.folder.Others = all.folders.except("")
	if err := p.snapshots(ctx, m); err != nil {
		return err
	}
	if err := p.orphans(ctx, m); err != nil {
		return err
	}
	for f := range m.PreviousFiles() {
		if err := p.add(ctx, f.MetadataFile); err != nil {
			return err
		}
	}
	if err := p.flush(ctx); err != nil {
		return err
	}
	if err := p.add(ctx, r.Metadata); err != nil {
		return err
	}
	if err := p.flush(ctx); err != nil {
		return err
	}
	s.cfg.Log.Info("purged table", "location", m.Location(), "uuid", r.Table, "files left outside its folder", p.left)
	return nil
}

// snapshots deletes the data files of all snapshots, then the manifests, and then the manifest
// lists and statistics.
func (p *purge) snapshots(ctx context.Context, m table.Metadata) error {
	var lists, manifests []string
	snapshots := slices.DeleteFunc(slices.Clone(m.Snapshots()), func(s table.Snapshot) bool { return s.ManifestList == "" })
	for _, s := range snapshots {
		lists = append(lists, s.ManifestList)
	}
	files := p.s.locationPolicy.files()
	// A table can name any number of manifests. Those beyond the limit stay, with their files.
	for manifest, err := range files.Manifests(ctx, snapshots, purgePathBytesMax) {
		if p.passes(manifest.List, err) {
			continue
		}
		if err != nil {
			return err
		}
		manifests = append(manifests, manifest.File.FilePath())
		if err := p.dataFiles(ctx, manifest.FS, manifest.File); err != nil {
			return err
		}
	}
	for f := range m.Statistics() {
		lists = append(lists, f.StatisticsPath)
	}
	for f := range m.PartitionStatistics() {
		lists = append(lists, f.StatisticsPath)
	}
	for _, level := range [][]string{manifests, lists} {
		if err := p.flush(ctx); err != nil {
			return err
		}
		for _, location := range level {
			if err := p.add(ctx, location); err != nil {
				return err
			}
		}
	}
	return p.flush(ctx)
}

// brokerFile matches the data files, delete files, manifests and lists that a broker writes, below
// the table's folder.
var brokerFile = regexp.MustCompile(`^(data/|metadata/(snap-\d+-\d+-)?)[0-9a-f]{32}(-deletes|-m)?\.(parquet|puffin|avro)$`)

// orphans deletes the broker's files that no snapshot of a topic's table refers to. Those that a
// merge has replaced have the same rows, and no committer cleans the folder any more.
func (p *purge) orphans(ctx context.Context, m table.Metadata) error {
	folder, ok := p.s.locationPolicy.tableFolder(m.Location())
	for after, more := "", ok && ownerOf(m) != ""; more; {
		page, err := p.s.cfg.Store.List(ctx, folder+"/", after, purgeBatch)
		if err != nil {
			return storeError("list", folder, err)
		}
		for _, o := range page.Objects {
			if after = o.Key; !brokerFile.MatchString(strings.TrimPrefix(o.Key, folder+"/")) {
				continue
			}
			if err := p.add(ctx, p.s.cfg.uri(o.Key)); err != nil {
				return err
			}
		}
		more = page.More
	}
	return nil
}

func (p *purge) dataFiles(ctx context.Context, fs tablefs.FS, f iceberg.ManifestFile) error {
	for e, err := range f.Entries(fs.IO(ctx), false) {
		if p.passes(f.FilePath(), err) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("read manifest %s: %w", f.FilePath(), err)
		}
		if err := p.add(ctx, e.DataFile().FilePath()); err != nil {
			return err
		}
	}
	return nil
}

// passes reports whether the purge continues without a manifest or list that it failed to read. A
// missing one was deleted after the files that it names. One that is malformed, or in another
// bucket, will never be readable, so the files that only it names stay.
func (p *purge) passes(location string, err error) bool {
	if err == nil || tablefs.Passing(err) {
		return false
	}
	if !errors.Is(err, objstore.ErrNotFound) {
		p.s.cfg.Log.Warn("a dropped table has a file that cannot be read; the files that it names stay", "file", loglimit.Cut(location), "error", err)
	}
	return true
}

// add adds a file to the next batch, if it belongs to the table.
func (p *purge) add(ctx context.Context, location string) error {
	key, err := p.s.cfg.key(location)
	if err != nil {
		p.left++
		return nil //nolint:nilerr // it is in another bucket
	}
	if p.keys = append(p.keys, key); len(p.keys) < purgeBatch {
		return nil
	}
	return p.flush(ctx)
}

func (p *purge) flush(ctx context.Context) error {
	turns.JobOf(ctx).Idle() // a manifest may be open
	deleted, err := p.folder.Delete(ctx, p.keys...)
	if err != nil {
		return storeError("purge", "files", err)
	}
	p.left, p.keys = p.left+len(p.keys)-deleted, p.keys[:0]
	return nil
}
