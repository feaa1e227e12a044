package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"tidewater/internal/record"
)

// A restore, a promote and a recovery can lose the last changes of the controller, such as a
// cutover. So they pause all links, until a person has checked where the producers write.

// mirrorsPerImport limits one command of a restore.
const mirrorsPerImport = 500

func pausedAfterLoss(l Link) Link {
	l.Paused, l.Cause = true, fmt.Sprintf("paused after a restore, promote or recovery, which can lose a cutover or a rollback: "+
		"check on which side the producers write, and run 'tidewater link resume %s'", l.Name)
	return l
}

// suspendedAfterLoss suspends the mirror's move, if that could change the source.
func suspendedAfterLoss(m Mirror) Mirror {
	if m.Switch != nil && !m.Switch.Force {
		m.Switch = new(*m.Switch)
		m.Switch.Suspended = true
	}
	return m
}

// pauseLinks is the part of a recovery that concerns links.
func (s *state) pauseLinks() {
	for _, l := range s.v.Links() {
		s.putLink(pausedAfterLoss(*l))
		for _, m := range s.v.Mirrors(l.Name) {
			if m.Switch != nil {
				s.putMirror(suspendedAfterLoss(*m))
			}
		}
	}
}

// importLinks stores the links of a lost cluster, with their mirrors. The topics follow, so none
// of them is ever without its mirror.
func (c *Controller) importLinks(ctx context.Context, from *View, o ImportOptions) error {
	for _, l := range from.Links() {
		link := pausedAfterLoss(*l)
		link.Revision = 0
		cmds := []Command{&SetLink{link}}
		for some := range slices.Chunk(from.Mirrors(l.Name), mirrorsPerImport) {
			set := &SetMirrors{}
			for _, m := range some {
				set.Mirrors = append(set.Mirrors, o.restoredMirror(*m))
			}
			cmds = append(cmds, set)
		}
		for some := range slices.Chunk(from.CopiedACLs(l.Name), CopiedACLsAtOnce) {
			cmds = append(cmds, &CopyACLs{Link: l.Name, Change: AlterACLs{Add: some}})
		}
		for _, cmd := range cmds {
			if _, err := c.do(ctx, cmd); err != nil && !errors.Is(err, ErrConflict) { // an earlier attempt has stored it
				return fmt.Errorf("import link %s: %w", l.Name, err)
			}
		}
	}
	return nil
}

// restoredMirror fits a mirror to its restored logs. A log that ends below its cutover would give
// producers offsets that the source has used for other records.
func (o ImportOptions) restoredMirror(m Mirror) Mirror {
	if m.Revision = 0; m.State != MirrorCutOver || o.Log == nil {
		return suspendedAfterLoss(m)
	}
	var lost, produced bool
	m.Ends = slices.Clone(m.Ends)
	for p, cutover := range m.Ends {
		end, _ := o.Log(record.PartitionID{Topic: m.Topic, Partition: int32(p)})
		lost, produced = lost || end < cutover, produced || end > cutover
		// For a rollback, the source's records above the restored end are foreign ones.
		m.Ends[p] = min(end, cutover)
	}
	switch {
	case lost && produced:
		m.Cause = "a restore has lost records from before the cutover, and kept later ones: only the source has the lost records"
	case lost:
		m.Forced = false
		m.State, m.Cause = MirrorStopped, fmt.Sprintf("a restore has lost records from before the cutover: 'tidewater link resume %s' "+
			"copies them again; then repeat the cutover, with --force if the source is gone", m.Link)
	}
	return m
}
