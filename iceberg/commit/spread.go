package commit

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	ice "github.com/apache/iceberg-go"

	"tidewater/iceberg/maintain"
	"tidewater/iceberg/translate"
	"tidewater/internal/record"
)

// The owner of a busy table lets the leaders of the partitions translate them:
//
//	owner     plan the ranges ──┬─────────────────────────────┬─► check ─► commit one snapshot
//	leaders                     └─► Task: write data files ───┘ Output
//
// A leader only uploads files with new names. So whatever happens to it, it leaves at most orphans.
// The owner takes an Output only for a Task of the present round, which has the table's present
// location, schema, spec and settings. The commit then checks the uuid and the offsets, as for the
// owner's own files (snapshot/change.go). The owner translates the ranges of a failed Task itself.

const (
	// A leader gets a further Task for each coreFactor times Spread.Bytes. So only a backlog takes
	// several cores of one broker.
	coreFactor = 8
	// A round that has to find the size of records is this many times shorter than others.
	sampleFraction = 8
	// spreadPause is how long the owner works alone after a Task has failed.
	spreadPause = 10 * time.Second
)

var errOtherTask = errors.New("the answer belongs to another task")

// Distribution says how a committer uses other brokers and cores. With the zero value it works
// alone.
type Distribution struct {
	// Node is this broker, and Leader returns the one that leads a partition.
	Node   int32
	Leader func(record.PartitionID) int32
	// Run has brokers run their tasks at the same time, and sets each Output or Err. It must end in a
	// bounded time, and be safe for concurrent use.
	Run func(context.Context, []*Assignment)
	// Bytes is the size from which a round or a merge is spread, above 0. A smaller round gets one
	// file, and not one for each broker.
	Bytes int64
	// Cores is the most tasks that one broker gets in a round.
	Cores int
}

// Assignment is a Task for a broker, and its result.
type Assignment struct {
	Node   int32
	Task   Task
	Output Output
	Err    error

	ranges []translate.Range
}

// taskDispatcher decides where the rounds and merges of a committer run.
type taskDispatcher struct {
	cfg   *Config
	local translate.Config // for the work on this broker
	// wait runs a function with which a round waits for other jobs, and mergeWait one for a merge.
	wait, mergeWait func(func())
	// recordBytes is the average size of a record in the last round; 0 keeps the next one here.
	recordBytes int64
	pausedUntil time.Time
	merges      int
}

func waitInPlace(wait func()) { wait() }

// averageBytes returns the size of a round, and that of its average record; 0 if it had none.
func averageBytes(done []translate.RangeResult) (all, each int64) {
	var records int64
	for _, d := range done {
		all, records = all+d.ValueBytes, records+int64(d.To-d.From)-d.Lost
	}
	return all, all / max(records, 1)
}

// translate writes the files of a round. Result.Done has the order of the ranges. again reports
// that the owner has to look for new columns in the next round.
func (s *taskDispatcher) translate(ctx context.Context, request translate.Request) (result translate.Result, again bool, err error) {
	rest := request
	// Without an estimate the owner works alone, so that round should be short.
	if s.cfg.Spread.Run != nil && s.recordBytes == 0 {
		rest.RangeBytesMax = max(rest.RangeBytesMax/sampleFraction, 1)
	}
	if assigned := s.assign(&request); len(assigned) > 0 {
		s.wait(func() { s.cfg.Spread.Run(ctx, assigned) })
		rest.Ranges = nil
		for _, a := range assigned {
			if err := s.accept(a, &result); err != nil {
				s.cfg.Log.Info("a broker failed to translate its partitions; the table's owner does it",
					"table", s.cfg.Ident.String(), "broker", a.Node, "err", err)
				rest.Ranges, s.pausedUntil = append(rest.Ranges, a.ranges...), s.cfg.Now().Add(spreadPause)
			}
			again = again || a.Output.NeedsColumns
		}
	}
	if len(rest.Ranges) > 0 {
		own, err := s.cfg.Topic.executor().Translate(ctx, s.local, rest, nil)
		if err != nil {
			return translate.Result{}, false, err
		}
		result = translate.Result{Files: append(result.Files, own.Files...), DeadFiles: append(result.DeadFiles, own.DeadFiles...),
			Done: append(result.Done, own.Done...), Wanted: own.Wanted}
	}
	// Only the owner changes the schema, so it has to see the values that need columns.
	if _, each := averageBytes(result.Done); again {
		s.recordBytes = 0
	} else if each > 0 {
		s.recordBytes = each
	}
	order := map[record.PartitionID]int{}
	for i, r := range request.Ranges {
		order[r.Source.ID()] = i
	}
	slices.SortFunc(result.Done, func(a, b translate.RangeResult) int { return cmp.Compare(order[a.Partition], order[b.Partition]) })
	return result, again, nil
}

// assign returns the tasks of a round, or none if the owner does it alone.
func (s *taskDispatcher) assign(request *translate.Request) (assigned []*Assignment) {
	spread := &s.cfg.Spread
	size := func(ranges []translate.Range) (bytes int64) {
		for _, r := range ranges {
			bytes += min(min(int64(r.To-r.From), request.RangeBytesMax)*s.recordBytes, request.RangeBytesMax)
		}
		return bytes
	}
	// The dead letters that a crash has left can be many, so they do not travel.
	decided := slices.ContainsFunc(request.Ranges, func(r translate.Range) bool { return len(r.Decided) > 0 })
	if spread.Run == nil || decided || size(request.Ranges) < spread.Bytes || s.cfg.Now().Before(s.pausedUntil) {
		return nil
	}
	byLeader := map[int32][]translate.Range{}
	for _, r := range request.Ranges {
		node := spread.Leader(r.Source.ID())
		byLeader[node] = append(byLeader[node], r)
	}
	for _, node := range slices.Sorted(maps.Keys(byLeader)) {
		led := byLeader[node]
		tasks := max(min(int(size(led)/(coreFactor*spread.Bytes)), spread.Cores), 1)
		for ranges := range slices.Chunk(led, (len(led)+tasks-1)/tasks) {
			a := s.assignment(node, request.Table)
			a.ranges, a.Task.Dead, a.Task.RangeBytesMax = ranges, request.Dead, request.RangeBytesMax
			for _, r := range ranges {
				a.Task.Ranges = append(a.Task.Ranges, TaskRange{r.Source.ID().Partition, r.From, r.To, r.Marked})
			}
			assigned = append(assigned, a)
		}
	}
	if len(assigned) == 1 && assigned[0].Node == spread.Node {
		return nil
	}
	return assigned
}

func (s *taskDispatcher) assignment(node int32, table translate.Target) *Assignment {
	return &Assignment{Node: node, Task: Task{ID: s.cfg.NewName(), Topic: s.cfg.Owner.Topic, Incarnation: s.cfg.Owner.Incarnation,
		Settings: s.cfg.Topic.Settings, Table: table}}
}

// accept adds the output of a task to the result of its round, completely or not at all.
func (s *taskDispatcher) accept(a *Assignment, result *translate.Result) error {
	if a.Err != nil {
		return a.Err
	}
	continues := slices.EqualFunc(a.ranges, a.Output.Done, func(r translate.Range, d translate.RangeResult) bool {
		return d.Partition == r.Source.ID() && (d.From == r.From && d.From <= d.To && d.To <= r.To || s.cfg.Faults.AcceptLateOutput)
	})
	if !continues || a.Output.Task != a.Task.ID && !s.cfg.Faults.AcceptLateOutput {
		return errOtherTask
	}
	files, err := decodeFiles(&a.Task.Table, a.Output.Files...)
	if err != nil {
		return err
	}
	letters, err := decodeFiles(a.Task.Dead, a.Output.DeadFiles...)
	if err != nil {
		return err
	}
	result.Files, result.DeadFiles = append(result.Files, files...), append(result.DeadFiles, letters...)
	result.Done = append(result.Done, a.Output.Done...)
	return nil
}

// assignMerge gives a large merge to the leaders of the partitions in turn.
func (s *taskDispatcher) assignMerge(m *maintain.Merge) {
	spread, sources := &s.cfg.Spread, s.cfg.Sources()
	if spread.Run == nil || m.Bytes() < spread.Bytes || len(sources) == 0 {
		return
	}
	s.merges++
	node := spread.Leader(sources[s.merges%len(sources)].ID())
	if node == spread.Node {
		return
	}
	table, ident := m.Table().Target(), m.Table().Ident
	m.Delegate(func(request translate.MergeRequest) maintain.RemoteMerge {
		f := request.Files[0]
		first, err := ice.NewDataFileBuilder(table.Spec, ice.EntryContentData, f.Path, ice.ParquetFile, request.Partition, nil, nil, f.Rows, f.Bytes)
		var entries [][]byte
		if err == nil {
			entries, err = encodeFiles(&table, first.Build())
		}
		if err != nil {
			return nil // the owner merges this group, and reports what is wrong
		}
		a := s.assignment(node, table)
		a.Task.Merge = &TaskMerge{Schemas: request.Schemas, Files: request.Files, Final: request.Final, First: entries[0]}
		// This runs at the same time as rounds, so it uses no state that they change.
		return func(ctx context.Context) (translate.Merged, bool) {
			s.mergeWait(func() { spread.Run(ctx, []*Assignment{a}) })
			merged, err := a.merged()
			if err != nil {
				s.cfg.Log.Info("a broker failed to merge files; the table's owner does it", "table", ident.String(), "broker", node, "err", err)
			}
			return merged, err == nil
		}
	})
}

// merged checks and returns the result of a merge that another broker has run.
func (a *Assignment) merged() (translate.Merged, error) {
	merged := translate.Merged{Sources: a.Output.Sources, Schemas: a.Output.Schemas}
	if a.Err != nil {
		return merged, a.Err
	}
	files, err := decodeFiles(&a.Task.Table, a.Output.Files...)
	if err != nil {
		return merged, err
	}
	// The commit removes the sources, so the new file must have all their rows.
	var rows int64
	for _, f := range a.Task.Merge.Files {
		if slices.Contains(merged.Sources, f.Path) {
			rows += f.Rows
		}
	}
	if len(files) == 1 {
		merged.File, rows = files[0], rows-files[0].Count()
	}
	if a.Output.Task != a.Task.ID || rows != 0 {
		return merged, errOtherTask
	}
	return merged, nil
}
