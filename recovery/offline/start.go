package offline

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/coordinatorhost"
	"tidewater/broker/membership"
	"tidewater/broker/replicas"
	"tidewater/internal/loop"
	"tidewater/internal/record"
)

// recoverAgain is the pause before a recovery that the controller has not accepted is sent again.
const recoverAgain = time.Second

// Plans are what commands on a stopped broker have planned for its next start. The start calls the
// methods in the order of this file. Each does nothing without its plan.
type Plans struct {
	Restore  *RestorePlan  // nil once every partition of a restore has begun
	recovery *RecoveryPlan // nil once a recovery from a lost majority is committed

	dir string
	log *slog.Logger
}

// LoadPlans reads the plans in a data directory. known says whether it belongs to a cluster.
func LoadPlans(dir string, known bool, log *slog.Logger) (_ *Plans, err error) {
	if !known {
		if err := DropRestorePlan(dir); err != nil {
			return nil, err
		}
	}
	p := &Plans{dir: dir, log: log}
	if p.Restore, err = LoadRestorePlan(dir); err != nil {
		return nil, err
	}
	if p.recovery, err = LoadRecoveryPlan(dir); err != nil {
		return nil, err
	}
	return p, nil
}

// Past returns what the plans say about the broker's place in its cluster.
func (p *Plans) Past() membership.OfflineDecision {
	past := membership.OfflineDecision{Restoring: p.Restore != nil}
	if p.recovery != nil {
		past.Recovered = p.recovery.Membership
	}
	return past
}

// Reform applies a recovery to the journals, before any group starts.
func (p *Plans) Reform(dirs *replicas.Dirs) error {
	var journals []OpenJournal
	for _, j := range dirs.Journals() {
		journals = append(journals, OpenJournal(j))
	}
	return p.recovery.Reform(journals, p.log)
}

// CommitRecovery commits the recovery to the controller's log, and saves the new membership.
func (p *Plans) CommitRecovery(ctx context.Context, m *membership.Member) error {
	if p.recovery == nil {
		return nil
	}
	for {
		err := m.Controller.Recover(ctx, p.recovery.Command())
		if err == nil {
			break
		}
		if m.Alone() || ctx.Err() != nil || errors.Is(err, cluster.ErrUnknownBroker) {
			return fmt.Errorf("recover from a lost majority: %w", err)
		}
		p.log.Warn("the controller does not accept the recovery yet; retrying", "error", err)
		_ = loop.Sleep(ctx, recoverAgain)
	}
	if err := m.Save(m.Place); err != nil {
		return err
	}
	if err := p.recovery.Remove(); err != nil {
		return err
	}
	p.log.Warn("recovered from a lost majority", "lost", p.recovery.Command().Lost, "partitions", len(p.recovery.Command().Partitions))
	p.recovery = nil
	return nil
}

// Successor describes the broker that continues a restored cluster.
type Successor struct {
	OpenToAll bool              // its clients need no login
	Defaults  map[string]string // as RestoreConfig.Defaults
}

// ImportMetadata imports the old cluster's metadata into a controller that was bootstrapped for it.
// It continues an import that was cut off.
func (p *Plans) ImportMetadata(ctx context.Context, m *membership.Member, s Successor) error {
	if !m.Controller.View().Restoring() {
		return nil
	}
	if p.Restore == nil {
		return fmt.Errorf("the restore in data directory %s is not finished, but its plan %s is missing: restore again, into an empty directory",
			p.dir, RestoreFile)
	}
	from, err := cluster.DecodeView(p.Restore.Metadata)
	if err != nil {
		return fmt.Errorf("read restored metadata: %w", err)
	}
	if from.RequiresLogin() && s.OpenToAll {
		p.log.Warn("the lost cluster required a login, but this broker accepts clients without one; " +
			"set kafka-security, sasl-users-file and authorization as they were")
	}
	if err := m.Register(ctx, nil); err != nil { // the import places replicas on registered brokers
		return err
	}
	o := p.Restore.ImportOptions()
	if o.Inherited = from.Inherited(s.Defaults); len(o.Inherited) > 0 {
		p.log.Info("cluster-wide properties keep the defaults of the old cluster; they override kafka-properties ('tidewater cluster properties')",
			"properties", o.Inherited)
	}
	return m.Controller.Import(ctx, from, o)
}

// ForgetRestore deletes the restore's plan once every partition in it has begun. Before that, it
// lowers the offsets of consumer groups to the ends of the logs, and to 0 in topics that were not
// in the bucket and start empty. Consumers wait for the lowered offsets, but not for partitions
// that cannot begin.
//
// The broker calls it after each change of a view or a leader, and soon again if it reports that it
// waits for the groups.
func (p *Plans) ForgetRestore(node int32, view func() *cluster.View, set *replicas.Set, c *coordinatorhost.Coordinators) (waits bool, _ error) {
	if p.Restore == nil {
		return false, nil
	}
	// This comes first: a partition that begins during the next checks may not be loaded yet.
	begun := p.Restore.Begun(func(id record.PartitionID) (cluster.Leadership, bool) {
		h, err := set.Get(id)
		if err != nil {
			// A replica that is set aside needs the plan when it opens at last.
			placed := view().PartitionOf(id)
			return cluster.Leadership{}, placed != nil && slices.Contains(placed.Nodes(), node)
		}
		return cluster.Leadership(h.Leadership()), true
	})
	loaded := c.GroupsLoaded() == nil && !c.KnowsPast()
	if lowered := c.Groups.LowerOffsets(p.Restore.LogEnd(view())); !loaded || !lowered {
		return true, nil
	}
	if !begun {
		return false, nil
	}
	if err := p.Restore.Remove(); err != nil {
		return false, err
	}
	p.Restore = nil
	return false, nil
}
