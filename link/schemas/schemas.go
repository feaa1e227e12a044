// Package schemas copies the registry of a link's source: all versions with their ids, soft
// deletions and compatibility levels. Permanent deletions do not follow, because mirrored records
// may still need the schema.
//
// The package has no goroutine, and stores nothing itself. Copier.turn allows one conversation with
// the source at a time, so clients that ask for unknown ids cannot overload it.
package schemas

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"time"

	"golang.org/x/sync/semaphore"

	"tidewater/link/source"
	"tidewater/schema"
)

const (
	// recheckEvery is how often all versions and levels are compared. A level takes one request.
	recheckEvery = time.Minute
	// depthMax limits a chain of references, as the registry does.
	depthMax = 200
	// searchedMax limits Copier.searched.
	searchedMax = 10_000
)

// Follow is schema.Registry.Follow of this cluster.
type Follow func(context.Context, schema.FollowRequest) (schema.FollowResult, error)

// Copier copies one registry. It is safe for concurrent use.
type Copier struct {
	from   source.Config
	follow Follow

	turn     *semaphore.Weighted // guards the fields below
	copied   map[source.VersionName]outcome
	searched map[string]time.Time // when Find has last copied everything for a path
	levelsAt map[string]time.Time // when the level of a subject was last copied
}

// outcome is what became of a version.
type outcome struct {
	schema.FollowResult
	id      int
	deleted bool
	at      time.Time
}

// Report describes the versions that are not copied. The ids of Conflicts mean other schemas here.
type Report struct{ Conflicts, Refused []string }

// New returns a Copier of from.Registry.
func New(from source.Config, follow Follow) *Copier {
	return &Copier{from: from, follow: follow, turn: semaphore.NewWeighted(1),
		copied: map[source.VersionName]outcome{}, searched: map[string]time.Time{}, levelsAt: map[string]time.Time{}}
}

func (c *Copier) inTurn(ctx context.Context, do func(*source.Registry) error) error {
	if err := c.turn.Acquire(ctx, 1); err != nil {
		return err
	}
	defer c.turn.Release(1)
	from, err := source.OpenRegistry(c.from)
	if err != nil {
		return err
	}
	defer from.Close()
	return do(from)
}

// Copy copies the versions that have changed, and the levels that are due.
func (c *Copier) Copy(ctx context.Context, now time.Time) (r Report, _ error) {
	err := c.inTurn(ctx, func(from *source.Registry) (err error) {
		if r, err = c.copyVersions(ctx, from, now); err != nil {
			return err
		}
		return c.copyLevels(ctx, from, now)
	})
	return r, err
}

// Check returns the conflicts that Copy would have, and changes nothing.
func Check(ctx context.Context, from source.Config, follow Follow) (r Report, _ error) {
	c := New(from, func(ctx context.Context, f schema.FollowRequest) (schema.FollowResult, error) {
		f.DryRun = true
		return follow(ctx, f)
	})
	err := c.inTurn(ctx, func(from *source.Registry) (err error) { r, err = c.copyVersions(ctx, from, time.Time{}); return err })
	return r, err
}

// Find copies the new versions if the source has a schema that this cluster lacks. path is
// /schemas/ids/ID or /schemas/guids/GUID. Without an error, waiting for the schema is of no use.
func (c *Copier) Find(ctx context.Context, now time.Time, path string) error {
	return c.inTurn(ctx, func(from *source.Registry) error {
		if now.Sub(c.searched[path]) < recheckEvery { // it was refused, and many records may have it
			return nil
		}
		if has, err := from.Has(ctx, path); !has {
			return err
		}
		if _, err := c.copyVersions(ctx, from, now); err != nil {
			return err
		}
		if len(c.searched) >= searchedMax {
			clear(c.searched)
		}
		c.searched[path] = now
		return nil
	})
}

func (c *Copier) copyVersions(ctx context.Context, from *source.Registry, now time.Time) (r Report, _ error) {
	all, err := from.Versions(ctx)
	if err != nil {
		return r, err
	}
	maps.DeleteFunc(c.copied, func(name source.VersionName, _ outcome) bool { return all[name] == nil })
	for _, name := range referencesFirst(all) {
		v, o := all[name], c.copied[name]
		// Confirm each new deletion: the lists may have differed for another reason.
		if v.Deleted && !o.deleted {
			live, err := from.Has(ctx, fmt.Sprintf("/subjects/%s/versions/%d", url.PathEscape(v.Subject), v.Version))
			if err != nil {
				return r, err
			}
			v.Deleted = !live
		}
		if o.id != v.ID || o.deleted != v.Deleted || now.Sub(o.at) >= recheckEvery {
			o = outcome{id: v.ID, deleted: v.Deleted, at: now}
			if o.FollowResult, err = c.follow(ctx, schema.FollowRequest{Version: v, Unresolved: slices.ContainsFunc(v.References, c.lacks)}); err != nil {
				return r, fmt.Errorf("store schema %d: %w", v.ID, err)
			}
			c.copied[name] = o
		}
		if o.Conflict {
			r.Conflicts = append(r.Conflicts, fmt.Sprint(v.ID))
		} else if o.Refusal != "" {
			r.Refused = append(r.Refused, fmt.Sprintf("version %d of %.200s (%s)", v.Version, v.Subject, o.Refusal))
		}
	}
	return r, nil
}

// lacks reports whether a reference may lead to another schema here than at the source.
func (c *Copier) lacks(ref schema.Reference) bool {
	o, copied := c.copied[source.VersionName{Subject: ref.Subject, Version: ref.Version}]
	return !copied || o.Refusal != ""
}

// referencesFirst orders versions by id, but each after those that it refers to.
func referencesFirst(all map[source.VersionName]*schema.Version) (order []source.VersionName) {
	seen := map[source.VersionName]bool{}
	var add func(name source.VersionName, depth int)
	add = func(name source.VersionName, depth int) {
		if all[name] == nil || seen[name] || depth > depthMax {
			return
		}
		seen[name] = true
		for _, ref := range all[name].References {
			add(source.VersionName{Subject: ref.Subject, Version: ref.Version}, depth+1)
		}
		order = append(order, name)
	}
	for _, name := range slices.SortedFunc(maps.Keys(all), func(a, b source.VersionName) int { return cmp.Compare(all[a].ID, all[b].ID) }) {
		add(name, 0)
	}
	return order
}

// copyLevels copies some of the levels that are due, the oldest first.
func (c *Copier) copyLevels(ctx context.Context, from *source.Registry, now time.Time) error {
	const levelsAtOnce = 100
	last := map[string]time.Time{"": c.levelsAt[""]}
	for name, o := range c.copied {
		if o.Refusal == "" && !o.deleted {
			last[name.Subject] = c.levelsAt[name.Subject]
		}
	}
	c.levelsAt = last
	for i, subject := range slices.SortedFunc(maps.Keys(last), func(a, b string) int { return last[a].Compare(last[b]) }) {
		if i == levelsAtOnce || now.Sub(last[subject]) < recheckEvery {
			break
		}
		last[subject] = now // also after an error, or one subject would stop all others
		level, err := from.Level(ctx, subject)
		if err == nil {
			_, err = c.follow(ctx, schema.FollowRequest{Subject: subject, Level: level})
		}
		if err != nil {
			return err
		}
	}
	return nil
}
