package commit

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	ice "github.com/apache/iceberg-go"
	"github.com/google/uuid"

	"tidewater/catalog"
	"tidewater/iceberg/columns"
	"tidewater/iceberg/history"
	"tidewater/iceberg/snapshot"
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
// After a restore the committer removes lost rows by itself, and fences the old cluster
// (history/external.go).
//
// The committer makes no tag or branch, and deletes no file. The catalog may not have the former,
// and may need the files for branches that no load shows.

const (
	// numberedMax bounds the tables that FindExternal loads.
	numberedMax = 100
	// stemBytesMax is how much of a name precedes its number. The names of dead letters cut a longer
	// one (snapshot.AsideNames), and those of two tables would then be the same.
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
	if found == nil && (err == nil || snapshot.NoTable(err)) {
		err = fmt.Errorf("%w: %s", catalog.ErrNoTable, ident)
	}
	return found, err
}

// NamesDeadLetters reports whether DeadLetters may look for a topic's dead letters under a name. A
// long name has no room for DeadSuffix.
func NamesDeadLetters(name string, ident catalog.Ident, topic record.TopicID) bool {
	return slices.ContainsFunc(snapshot.DeadNames(ident, topic), func(dead catalog.Ident) bool { return dead.Name == name })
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
		if owner, _ := snapshot.OwnerOf(t.Metadata); owner == topic && !columns.OfDeadLetters(t.Metadata.Schemas()) {
			return t, numbers[0] + 1, nil
		} else if n == 1 && owner.IsZero() {
			// With a number, queries would read the wrong table without anybody noticing.
			return nil, 0, &snapshot.StoppedError{Table: ident,
				Reason: "it exists and was not made for a topic: drop or rename it, or give the topic another namespace"}
		}
	}
	if slices.Contains(numbers, 1) {
		return nil, numbers[0] + 1, nil
	}
	return nil, 1, nil
}

// externalNames takes the steps that only a table in an external catalog needs.
type externalNames struct {
	cfg     *Config
	tables  *snapshot.Tables
	history *history.Reconciler
	// abandoned is the table for which an operator has chosen Rebuild.
	abandoned uuid.UUID
	// why says why the table that is created next has a number, or is empty.
	why string
}

// choose sets the name of the topic's table, which may not exist yet.
func (x *externalNames) choose(ctx context.Context) error {
	cfg := x.cfg
	found, next, err := findExternal(ctx, cfg.Catalog, cfg.Ident, cfg.Owner.Topic)
	if err != nil {
		return err
	}
	ident := numbered(cfg.Ident, next)
	if x.why = ""; found == nil && next > 1 {
		x.why = fmt.Sprintf("%s belongs to another topic", cfg.Ident)
	}
	if found != nil {
		// The offsets of a table that is left must not count for retention, so load it apart.
		t := cfg.Table(found.Ident)
		if err := t.Set(found.Metadata); err != nil {
			return err
		}
		if x.why, err = x.whyLeave(ctx, t); err != nil {
			return err
		} else if x.why == "" {
			ident = found.Ident
		}
	}
	if ident.Name != x.tables.Main.Ident.Name {
		x.tables.Main, x.tables.Dead = cfg.Table(ident), nil
		x.history.Reset()
	}
	return nil
}

// whyLeave returns why the topic needs a new table instead of t, or "".
func (x *externalNames) whyLeave(ctx context.Context, t *snapshot.Table) (string, error) {
	cfg := x.cfg
	if t.Meta.TableUUID() == x.abandoned {
		return fmt.Sprintf("an operator chose to rebuild %s", t.Ident), nil
	}
	if want := cfg.Topic.UpsertName(); t.Meta.Properties()[snapshot.PropertyUpsert] != want && cfg.HasUpsert != nil {
		// This broker may be cut off, and have the old properties.
		return fmt.Sprintf("%s was made with another tidewater.iceberg.upsert", t.Ident), cfg.HasUpsert(ctx, want)
	}
	outdated, err := x.history.Outdated(ctx, t)
	if outdated {
		return fmt.Sprintf("%s is from before a restore to a past time", t.Ident), nil
	}
	return "", err
}

// announce adds a notice to the properties of a new table that has a number.
func (x *externalNames) announce(properties ice.Properties) {
	if x.why != "" {
		text := fmt.Sprintf("the topic's records are in %s, because %s. The new table begins at the start of the log", x.tables.Main.Ident, x.why)
		properties[snapshot.PropertyNotice] = snapshot.NoticeText(x.cfg.Now(), text)
	}
}

// reportLost adds a notice to the properties of a round that passes deleted records. A catalog that
// is restored from its own backup takes the offsets back, maybe to below the start of the log.
func (x *externalNames) reportLost(properties ice.Properties, lost int64) {
	if cfg := x.cfg; cfg.External {
		properties[snapshot.PropertyNotice] = snapshot.NoticeText(cfg.Now(),
			fmt.Sprintf("the records of %d offsets are missing, because the log no longer has them. "+
				"The catalog may have gone back to an earlier state", lost))
	}
}
