package commit

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	ice "github.com/apache/iceberg-go"
	"github.com/google/uuid"

	"tidewater/catalog"
	"tidewater/iceberg/columns"
	"tidewater/internal/record"
)

// A table in an external catalog (Config.External) differs in three ways.
//
// No table is renamed. If a topic needs a new table and its name is in use, it takes the next
// number. Its table is the one with the highest number that it owns:
//
//	orders      of a deleted topic with this name
//	orders__2   of this topic, from before a restore to a past time
//	orders__3   of this topic, in use
//
// A restore does not wait for that catalog, so the old cluster may still commit. The committer
// first removes the rows that the restored log lacks. It then commits an empty snapshot that makes
// this incarnation the owner of the offsets. That commit requires the head that was compared. Each
// later commit of the old cluster has a conflict, and its next load stops it.
//
// The committer makes no tag or branch, and deletes no file. The catalog may not have the former,
// and may need the files for branches that no load shows.

// PropertyPublished names the Glue catalog to which package publish has published a table.
const PropertyPublished = "tidewater.published-to"

const (
	// numberedMax bounds the tables that FindExternal loads.
	numberedMax = 100
	// stemBytesMax is how much of a name precedes its number. The names of dead letters cut a longer
	// one (asideNames), and those of two tables would then be the same.
	stemBytesMax = 150
)

func stemOf(ident catalog.Ident) string { return ident.Name[:min(len(ident.Name), stemBytesMax)] }

// numbered returns the name with a number. Number 1 is the name itself.
func numbered(ident catalog.Ident, n int) catalog.Ident {
	if n == 1 {
		return ident
	}
	return catalog.Ident{Namespace: ident.Namespace, Name: fmt.Sprintf("%s__%d", stemOf(ident), n)}
}

// numbersOf returns the numbers of ident that exist among names, the highest first. Some catalogs
// turn names into lower case.
func numbersOf(ident catalog.Ident, names []catalog.Ident) (numbers []int) {
	// Each table of a broker looks at all names, so most must cost little.
	stem := stemOf(ident)
	for _, name := range names {
		if len(name.Name) < len(stem) || !strings.EqualFold(name.Name[:len(stem)], stem) {
			continue
		}
		suffix, _ := strconv.ParseUint(name.Name[strings.LastIndexByte(name.Name, '_')+1:], 10, 30)
		for _, n := range []int{1, max(int(suffix), 2)} {
			if strings.EqualFold(name.Name, numbered(ident, n).Name) {
				numbers = append(numbers, n)
			}
		}
	}
	slices.Sort(numbers)
	slices.Reverse(numbers)
	return numbers
}

// FindExternal returns a topic's table in an external catalog. ident is the name that the topic's
// first table has. The error is catalog.ErrNoTable if there is none.
func FindExternal(ctx context.Context, c catalog.Catalog, ident catalog.Ident, topic record.TopicID) (*catalog.Table, error) {
	found, _, err := findExternal(ctx, c, ident, topic)
	if found == nil && (err == nil || noTable(err)) {
		err = fmt.Errorf("%w: %s", catalog.ErrNoTable, ident)
	}
	return found, err
}

// NamesDeadLetters reports whether DeadLetters may look for a topic's dead letters under a name. A
// long name has no room for DeadSuffix.
func NamesDeadLetters(name string, ident catalog.Ident, topic record.TopicID) bool {
	return slices.ContainsFunc(deadNames(ident, topic), func(dead catalog.Ident) bool { return dead.Name == name })
}

// findExternal returns the topic's table or nil, and the number for its next one.
func findExternal(ctx context.Context, c catalog.Catalog, ident catalog.Ident, topic record.TopicID) (_ *catalog.Table, next int, _ error) {
	names, err := c.ListTables(ctx, ident.Namespace)
	if err != nil {
		return nil, 0, err
	}
	numbers := numbersOf(ident, names)
	if len(numbers) > numberedMax {
		return nil, 0, fmt.Errorf("more than %d tables have the name %s with a number; drop those that nobody needs", numberedMax, ident)
	}
	for _, n := range numbers {
		t, err := c.LoadTable(ctx, numbered(ident, n))
		if errors.Is(err, catalog.ErrNoTable) {
			continue
		}
		if err != nil {
			return nil, 0, err
		}
		if owner, _ := OwnerOf(t.Metadata); owner == topic && !columns.OfDeadLetters(t.Metadata.Schemas()) {
			return t, numbers[0] + 1, nil
		} else if n == 1 && owner.IsZero() {
			// With a number, queries would read the wrong table without anybody noticing.
			return nil, 0, &StoppedError{Table: ident,
				Reason: "it exists and was not made for a topic: drop or rename it, or give the topic another namespace"}
		}
	}
	if slices.Contains(numbers, 1) {
		return nil, numbers[0] + 1, nil
	}
	return nil, 1, nil
}

// external takes the steps that only a table in an external catalog needs.
type external struct {
	c *Committer
	// abandoned is the table for which an operator has chosen Rebuild.
	abandoned uuid.UUID
	// why says why the table that is created next has a number, or is empty.
	why string
}

// choose sets the name of the topic's table, which may not exist yet.
func (x *external) choose(ctx context.Context) error {
	c, cfg := x.c, &x.c.cfg
	if err := x.forgetOrigin(ctx); err != nil {
		return err
	}
	found, next, err := findExternal(ctx, cfg.Catalog, cfg.Ident, cfg.Owner.Topic)
	if err != nil {
		return err
	}
	ident := numbered(cfg.Ident, next)
	if x.why = ""; found == nil && next > 1 {
		x.why = fmt.Sprintf("%s belongs to another topic", cfg.Ident)
	}
	if found != nil {
		// The offsets of a table that is left must not count for retention, so it is not c.main.
		t := &table{cfg: cfg, ident: found.Ident, fs: cfg.FS}
		if err := t.set(found.Metadata); err != nil {
			return err
		}
		if x.why, err = x.whyLeave(ctx, t); err != nil {
			return err
		} else if x.why == "" {
			ident = found.Ident
		}
	}
	if ident.Name != c.main.ident.Name {
		c.main, c.dead, c.uncommitted = table{cfg: cfg, ident: ident, fs: cfg.FS}, nil, nil
		clear(c.compared)
	}
	return nil
}

// forgetOrigin says that a mounted or restored topic does not need the tables of its origin.
func (x *external) forgetOrigin(ctx context.Context) error {
	c := x.c
	if c.cfg.Origin == nil || c.inheritance.done {
		return nil
	}
	origin, err := c.cfg.Origin(ctx)
	if origin != nil {
		err = origin.Done(ctx)
	}
	c.inheritance.done = err == nil
	return err
}

// whyLeave returns why the topic needs a new table instead of t, or "".
func (x *external) whyLeave(ctx context.Context, t *table) (string, error) {
	cfg := t.cfg
	if t.meta.TableUUID() == x.abandoned {
		return fmt.Sprintf("an operator chose to rebuild %s", t.ident), nil
	}
	if want := cfg.Topic.UpsertName(); t.meta.Properties()[PropertyUpsert] != want && cfg.HasUpsert != nil {
		// This broker may be cut off, and have the old properties.
		return fmt.Sprintf("%s was made with another tidewater.iceberg.upsert", t.ident), cfg.HasUpsert(ctx, want)
	}
	if !t.restored() || cfg.Forks == nil {
		return "", nil
	}
	forks, _, err := cfg.Forks(ctx, t.offsets.Owner.Incarnation)
	if _, pasts := descent(forks); len(pasts) > 0 {
		return fmt.Sprintf("%s is from before a restore to a past time", t.ident), nil
	}
	return "", err
}

// announce adds a notice to the properties of a new table that has a number.
func (x *external) announce(properties ice.Properties) {
	if c := x.c; x.why != "" {
		text := fmt.Sprintf("the topic's records are in %s, because %s. The new table begins at the start of the log", c.main.ident, x.why)
		properties[PropertyNotice] = noticeText(c.cfg.Now(), text)
	}
}

// reportLost adds a notice to the properties of a round that passes deleted records. A catalog that
// is restored from its own backup takes the offsets back, maybe to below the start of the log.
func (x *external) reportLost(properties ice.Properties, lost int64) {
	if cfg := &x.c.cfg; cfg.External {
		properties[PropertyNotice] = noticeText(cfg.Now(), fmt.Sprintf("the records of %d offsets are missing, because the log no longer has them. "+
			"The catalog may have gone back to an earlier state", lost))
	}
}

// takeOver is compareRestored for such tables. It makes them fit the restored log, and fences the
// old cluster. If the bucket does not say where the logs have forked, it leaves that to an
// operator, and returns where they diverge.
func (x *external) takeOver(ctx context.Context) (divergence, error) {
	c := x.c
	found, err := c.compareRestored(ctx)
	guessed := slices.ContainsFunc(c.tables(), func(t *table) bool { return t.restored() && len(t.offsets.Marks) > 0 && !t.forked })
	if err == nil && len(found) > 0 && !guessed {
		if err = x.removeLost(ctx, found); err == nil {
			found, err = c.compareRestored(ctx) // which now removes the rows of aborted transactions
		}
	}
	if err != nil || len(found) > 0 {
		return found, err
	}
	// The dead letters go first. Once the topic's table is ours, they count as compared.
	for _, t := range slices.Backward(c.tables()) {
		if !t.restored() {
			continue
		}
		if err := t.attempt(ctx, &change{snapshot: int64(c.cfg.Random() >> 1)}); err != nil {
			return nil, fmt.Errorf("fence the cluster that wrote the table before the restore: %w", err)
		}
	}
	return nil, nil
}

// removeLost moves the tables back to where they diverge.
func (x *external) removeLost(ctx context.Context, lost divergence) error {
	c, t := x.c, &x.c.main
	// Until then, retention has to keep the records that have got these offsets since the restore.
	if c.uncommitted == nil {
		c.uncommitted = divergence{}
	}
	limits := maps.Clone(t.offsets.Marks)
	for p, at := range lost {
		if c.uncommitted.add(p, at); limits[p].End > at {
			limits[p] = limits[p].backTo(at)
		}
	}
	if t.goesBack() && !maps.Equal(limits, t.offsets.Marks) {
		if _, ok, err := findCheckpoint(ctx, t, t.meta.CurrentSnapshot(), limits); err != nil {
			return err
		} else if !ok {
			return t.stopped(fmt.Sprintf("a restore has lost or aborted records that replaced its rows, in %s, and the catalog has no snapshot "+
				"from before them. The choice %s makes a new table from the log, and keeps this one", lost.describe(), Rebuild), Rebuild)
		}
	}
	c.cfg.Log.Warn("removing the rows of records that a restore has lost", "table", t.ident.String(), "partitions", lost.describe())
	return c.removeDiverged(ctx, lost)
}
