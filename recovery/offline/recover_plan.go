package offline

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"

	"tidewater/broker/cluster"
	"tidewater/broker/log/journal"
	"tidewater/broker/log/multiraft"
	"tidewater/broker/replicas/datadir"
	"tidewater/internal/record"
)

// recoverFile holds a recovery that was decided, until the broker has carried it out at its next
// start.
const recoverFile = "recover.json"

const recoverVersion = 1

// RecoveryPlan is recoverFile; docs/formats/data-directory.md. A broker without one has a nil plan,
// which all methods but Command and Remove accept.
type RecoveryPlan struct {
	Version int `json:"version"`
	// Encoded is the controller's command for the recovery.
	Encoded []byte          `json:"command"`
	Groups  []reformedGroup `json:"groups"`

	dir     string
	command *cluster.Recover
}

type reformedGroup struct {
	Topic     string `json:"topic_id"` // of no topic: the controller
	Partition int32  `json:"partition"`
	Replica   uint64 `json:"replica"`
	AboveTerm uint64 `json:"above_term"`
}

func (p *RecoveryPlan) save(dir string) error {
	p.Version = recoverVersion
	text, err := json.MarshalIndent(p, "", "  ")
	if err != nil {
		return err
	}
	return datadir.WriteFile(filepath.Join(dir, recoverFile), append(text, '\n'))
}

// LoadRecoveryPlan reads the plan of a data directory, nil if there is none.
func LoadRecoveryPlan(dir string) (*RecoveryPlan, error) {
	path, p := filepath.Join(dir, recoverFile), &RecoveryPlan{dir: dir}
	if found, err := readPlan(path, recoverVersion, p); !found {
		return nil, err
	}
	_, cmd, err := cluster.DecodeCommand(p.Encoded)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", path, err)
	}
	var ok bool
	if p.command, ok = cmd.(*cluster.Recover); !ok {
		return nil, fmt.Errorf("read %s: it does not hold a recovery", path)
	}
	return p, nil
}

// Command is what the controller must commit: the lost brokers, and the partitions that continue
// with one replica.
func (p *RecoveryPlan) Command() *cluster.Recover { return p.command }

// Membership returns the broker's place in the controller's group after the recovery.
func (p *RecoveryPlan) Membership(m cluster.Membership) cluster.Membership {
	if p == nil {
		return m
	}
	r := cluster.RecoveryPlan{Command: *p.command}
	return r.Recovered(m)
}

// OpenJournal is the journal of one data directory, with the groups that it held when it was
// opened.
type OpenJournal struct {
	Dir     string
	Journal *journal.Journal
	Groups  []journal.Group
}

// Reform makes each group of the plan a group of one in its journal, before the groups start. The
// groups in journals change with them. A start that was cut off after this finds nothing to do.
func (p *RecoveryPlan) Reform(journals []OpenJournal, log *slog.Logger) error {
	if p == nil {
		return nil
	}
	for _, r := range p.Groups {
		topic, err := record.ParseTopicID(r.Topic)
		if err != nil {
			return fmt.Errorf("read %s: %w", recoverFile, err)
		}
		id := record.PartitionID{Topic: topic, Partition: r.Partition}
		in, group := find(journals, id)
		if group == nil {
			return fmt.Errorf("recover group %s: not found in any journal", id)
		}
		w, changed, err := multiraft.ForceRecover(group, r.Replica, r.AboveTerm)
		if err != nil {
			return err
		}
		if !changed {
			continue
		}
		if err := in.Append(w); err != nil {
			return fmt.Errorf("recover group %s: %w", id, err)
		}
		log.Warn("raft group lost its majority; restarting it from this broker's replica", "group", id, "replica", r.Replica, "above_term", r.AboveTerm)
	}
	for _, j := range journals {
		if err := j.Journal.Flush(); err != nil {
			return fmt.Errorf("recover groups in %s: %w", j.Dir, err)
		}
	}
	return nil
}

// find returns a group and its journal, nil if no journal has it. No two journals have the same
// group.
func find(journals []OpenJournal, id record.PartitionID) (*journal.Journal, *journal.Group) {
	for _, j := range journals {
		if i := slices.IndexFunc(j.Groups, func(g journal.Group) bool { return g.ID == id }); i >= 0 {
			return j.Journal, &j.Groups[i]
		}
	}
	return nil, nil
}

// Remove deletes the plan after the broker has carried it out.
func (p *RecoveryPlan) Remove() error {
	if err := os.Remove(filepath.Join(p.dir, recoverFile)); err != nil {
		return fmt.Errorf("finish the recovery: %w", err)
	}
	return nil
}
