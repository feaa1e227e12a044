package offline

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/log/journal"
	"tidewater/broker/log/partition"
	"tidewater/broker/log/shared"
	"tidewater/broker/replicas/datadir"
	"tidewater/internal/disk"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
)

// RecoverReport says what a recovery from a lost majority would do, or will.
type RecoverReport struct {
	Cluster string  `json:"cluster"`
	Node    int32   `json:"node"`
	Lost    []int32 `json:"lost"`
	// Controller: the controller's group makes a new start, too. What it
	// decided and this broker had not heard of is lost.
	Controller bool                 `json:"controller"`
	Partitions []RecoveredPartition `json:"partitions"`
	// Gone have lost their majority and have no replica here; nothing is done
	// about them.
	Gone []string `json:"gone"`
}

// RecoveredPartition is one partition of a RecoverReport.
type RecoveredPartition struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	// Committed is the offset up to which all acked records are surely here
	// that were acked when this broker last heard of it; End is where its log
	// ends. Records acked later, from Committed on, may be others than those
	// here, or missing.
	Committed int64 `json:"committed_to"`
	End       int64 `json:"log_end"`
	// BucketEnd is where the bucket's records end if it has some that this broker lacks, else 0.
	BucketEnd int64 `json:"bucket_end"`
	// Epoch is the leader epoch it knows, NewEpoch the one it goes on in, at
	// the least.
	Epoch    uint64 `json:"leader_epoch"`
	NewEpoch uint64 `json:"new_leader_epoch"`
}

// RecoverConfig says which broker continues, and without which others.
type RecoverConfig struct {
	Dirs datadir.Config
	Lost []int32 // brokers that are lost for good
	// Bucket is nil if the configuration has none.
	Bucket objstore.Store
	// Connect opens connections to the other brokers, to check that the lost ones do not answer.
	Connect func(*datadir.Identity) (peers cluster.Peers, disconnect func() error, err error)
	Log     *slog.Logger
}

// Recovery is a planned recovery; Close it.
type Recovery struct {
	Report RecoverReport
	cfg    RecoverConfig
	plan   RecoveryPlan
	locked *datadir.LockedDirs
}

// Close releases the data directories.
func (r *Recovery) Close() error { return r.locked.Unlock() }

// Commit writes the plan: the broker carries it out at its next start.
func (r *Recovery) Commit() error { return r.plan.save(r.cfg.Dirs.First) }

// CancelRecovery deletes a plan that the broker has not carried out yet.
func CancelRecovery(dir string) error {
	if err := datadir.CheckLevels(dir); err != nil {
		return err
	}
	unlock, err := disk.Lock(dir)
	if err != nil {
		return notLocked(err)
	}
	defer unlock()
	err = os.Remove(filepath.Join(dir, recoverFile))
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%w: no recovery is planned in %s", cluster.ErrNoRecovery, dir)
	}
	return err
}

// notLocked says why a data directory cannot be locked. It is no disk.ErrLocked, for which
// commands advise to take another directory: here only this one will do.
func notLocked(err error) error {
	if errors.Is(err, disk.ErrLocked) {
		return fmt.Errorf("%w: stop this broker first: %v", cluster.ErrNoRecovery, err)
	}
	return fmt.Errorf("%w: %w", cluster.ErrNoRecovery, err)
}

// PlanRecovery reads the data directories of a stopped broker, and plans how it continues without
// the lost brokers. It changes nothing. It fails while a lost broker answers, and if the bucket
// has records that this broker lacks and that must not be replaced (BucketCheck).
func PlanRecovery(ctx context.Context, cfg RecoverConfig) (_ *Recovery, err error) {
	dir := cfg.Dirs.First
	if _, err := os.Stat(filepath.Join(dir, datadir.IdentityFile)); err != nil {
		return nil, fmt.Errorf("%w: %s is not a broker's data directory: %w", cluster.ErrNoRecovery, dir, err)
	}
	r := &Recovery{cfg: cfg}
	if r.locked, err = datadir.Lock(cfg.Dirs); err != nil {
		return nil, notLocked(err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, r.locked.Unlock())
		}
	}()
	id := r.locked.Identity
	if id.Controller == nil {
		return nil, fmt.Errorf("%w: data directory %s does not belong to a cluster yet", cluster.ErrNoRecovery, dir)
	}
	if _, err := os.Stat(filepath.Join(dir, recoverFile)); err == nil {
		return nil, fmt.Errorf("%w: a recovery is already planned: start the broker to run it, or remove the plan with --cancel", cluster.ErrNoRecovery)
	}
	return r, r.look(ctx, &id)
}

// look reads what the directory holds and makes plan and report.
func (r *Recovery) look(ctx context.Context, id *datadir.Identity) error {
	groups, err := r.journals(id)
	if err != nil {
		return err
	}
	known := map[record.PartitionID]*journal.Group{}
	for i := range groups {
		known[groups[i].ID] = &groups[i]
	}
	own := known[cluster.GroupID()]
	if own == nil {
		return fmt.Errorf("%w: the journal of %s has no entries of the controller", cluster.ErrNoRecovery, r.cfg.Dirs.First)
	}
	v, err := cluster.RecoveredView(filepath.Join(r.cfg.Dirs.First, datadir.ControllerDir), own, r.cfg.Log)
	if err != nil {
		return err
	}
	plan, err := cluster.PlanRecovery(v, r.cfg.Dirs.Node, r.cfg.Lost, groups)
	if err != nil {
		return err
	}
	if err := r.noneAnswers(ctx, id, v, plan.Command.Lost); err != nil {
		return err
	}
	if err := r.describe(ctx, id, v, plan, known); err != nil {
		return err
	}
	r.plan = RecoveryPlan{Encoded: cluster.EncodeCommand(nil, cluster.RequestID{}, &plan.Command)}
	for _, g := range plan.Groups {
		r.plan.Groups = append(r.plan.Groups, reformedGroup{Topic: g.ID.Topic.String(), Partition: g.ID.Partition, Replica: g.Replica, AboveTerm: g.AboveTerm})
	}
	return nil
}

// journals reads the groups that the directories' journals hold.
func (r *Recovery) journals(id *datadir.Identity) ([]journal.Group, error) {
	var all []journal.Group
	for _, d := range r.locked.Dirs {
		groups, _, err := readJournal(d.Path, id, r.cfg.Log)
		if err != nil {
			return nil, err
		}
		all = append(all, groups...)
	}
	slices.SortFunc(all, func(a, b journal.Group) int { return a.ID.Compare(b.ID) })
	return all, nil
}

// readJournal returns the groups in a directory's journal, none if it never had one, and the
// store from which their segments read shared files.
func readJournal(dir string, id *datadir.Identity, log *slog.Logger) ([]journal.Group, *shared.Store, error) {
	if _, err := os.Stat(filepath.Join(dir, datadir.JournalDir)); errors.Is(err, fs.ErrNotExist) {
		return nil, nil, nil
	}
	local, err := disk.NewOS(dir, log)
	if err != nil {
		return nil, nil, fmt.Errorf("open data directory %s: %w", dir, err)
	}
	end, err := datadir.LoadJournalEnd(dir)
	if err != nil {
		return nil, nil, err
	}
	store := shared.NewStore(local, datadir.JournalDir)
	j, groups, err := journal.Open(journal.Config{FS: local, Dir: datadir.JournalDir, EndMin: end, Shared: store,
		ClusterID: id.ClusterID, Incarnation: id.Incarnation, Salt: rand.Uint64, Log: log})
	if err != nil {
		return nil, nil, fmt.Errorf("open journal in %s: %w", dir, err)
	}
	return groups, store, j.Close()
}

// describe fills in the report, and refuses what would part log and bucket.
func (r *Recovery) describe(ctx context.Context, id *datadir.Identity, v *cluster.View,
	plan *cluster.RecoveryPlan, known map[record.PartitionID]*journal.Group,
) error {
	r.Report = RecoverReport{Cluster: id.Cluster, Node: r.cfg.Dirs.Node, Lost: r.cfg.Lost, Controller: plan.Command.Controller != 0}
	var ahead []error
	bucket := BucketCheck{Store: r.cfg.Bucket, Identity: id}
	for _, g := range plan.Groups {
		t := v.Topic(g.ID.Topic)
		if t == nil {
			continue // the controller's
		}
		committed, end, err := partition.JournalEnds(known[g.ID])
		if err != nil {
			return err
		}
		plan.Cut(g.ID, end, g.AboveTerm)
		bucketEnd, err := bucket.End(ctx, t, known[g.ID], committed)
		if err != nil {
			ahead = append(ahead, err)
		}
		r.Report.Partitions = append(r.Report.Partitions, RecoveredPartition{Topic: t.Name, Partition: g.ID.Partition, Committed: int64(committed),
			End: int64(end), BucketEnd: int64(bucketEnd), Epoch: known[g.ID].HardState.Term, NewEpoch: g.AboveTerm + 1})
	}
	for _, p := range plan.Gone {
		r.Report.Gone = append(r.Report.Gone, fmt.Sprintf("%s-%d", v.Topic(p.Topic).Name, p.Partition))
	}
	if len(ahead) > 0 {
		return fmt.Errorf("%w: %w", cluster.ErrNoRecovery, errors.Join(ahead...))
	}
	return nil
}

// probeTimeout bounds how long a broker that is named as lost may take to answer.
const probeTimeout = 3 * time.Second

// noneAnswers fails if a broker that is named as lost answers and still has its disk.
func (r *Recovery) noneAnswers(ctx context.Context, id *datadir.Identity, v *cluster.View, lost []cluster.LostBroker) error {
	peers, disconnect, err := r.cfg.Connect(id)
	if err != nil {
		return err
	}
	defer disconnect()
	return answering(ctx, peers, v, lost)
}

func answering(ctx context.Context, ps cluster.Peers, v *cluster.View, lost []cluster.LostBroker) error {
	ctx, stop := context.WithTimeout(ctx, probeTimeout)
	defer stop()
	for _, l := range lost {
		b := v.Broker(l.Node)
		if b == nil || b.RPCAddr == "" {
			continue
		}
		if up := cluster.Answers(ctx, ps, b.RPCAddr, l); up {
			return fmt.Errorf("%w: broker %d answers at %s and has its data, so it is not lost, and there may still be a majority; "+
				"run no recovery, or stop that broker for good first",
				cluster.ErrNoRecovery, l.Node, b.RPCAddr)
		}
	}
	return nil
}
