package offline

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"path"
	"path/filepath"
	"slices"

	"tidewater/broker/cluster"
	"tidewater/broker/log/journal"
	"tidewater/broker/log/partition"
	"tidewater/broker/log/segment"
	"tidewater/broker/log/shared"
	"tidewater/broker/replicas/datadir"
	"tidewater/internal/disk"
	"tidewater/internal/record"
	"tidewater/tiering/restore"
)

// schemasTopic is the topic of the schema registry.
const schemasTopic = "_schemas"

// Names in the folder of a failback.
const (
	recordsDir      = "records"
	undecidedDir    = recordsDir + "/undecided"
	transactionsDir = recordsDir + "/transactions"
	schemasFile     = "schemas.jsonl"
	newReportFile   = failbackReportFile + ".new"
)

// errWriteSaved marks the errors of the files that a failback writes. They stop all partitions.
var errWriteSaved = errors.New("write saved records")

// saver writes the records that only a stopped broker has to files.
type saver struct {
	fs       disk.FS // the first data directory
	folder   string  // FailbackReport.Folder in it
	id       *datadir.Identity
	forks    map[record.PartitionID]restore.ForkPartition // without logs of which the new cluster has nothing
	keptOpen bool                                         // see restore.Fork
	report   *FailbackReport
	replicas map[record.TopicID][]stoppedReplica
}

// stoppedReplica is a replica in a data directory.
type stoppedReplica struct {
	fs     disk.FS
	group  *journal.Group
	shared *shared.Store
}

func newSaver(fs disk.FS, id *datadir.Identity, fork *restore.Fork, report *FailbackReport) *saver {
	s := &saver{fs: fs, folder: filepath.Base(report.Folder), id: id, report: report,
		forks: map[record.PartitionID]restore.ForkPartition{}, replicas: map[record.TopicID][]stoppedReplica{}}
	if fork == nil {
		return s
	}
	s.keptOpen = fork.KeptOpen
	for _, p := range fork.Partitions {
		if topic, err := record.ParseTopicID(p.TopicID); err == nil { // otherwise the whole log is saved
			s.forks[record.PartitionID{Topic: topic, Partition: p.Partition}] = p
		}
	}
	return s
}

// add notes the replicas of a data directory.
func (s *saver) add(dir string, groups []journal.Group, store *shared.Store, log *slog.Logger) error {
	fs, err := disk.NewOS(dir, log)
	if err != nil {
		return fmt.Errorf("open data directory %s: %w", dir, err)
	}
	for i := range groups {
		topic := groups[i].ID.Topic
		s.replicas[topic] = append(s.replicas[topic], stoppedReplica{fs, &groups[i], store})
	}
	return nil
}

// saveAll writes the files with the records of topics, and then the report. All are durable when it
// returns nil.
func (s *saver) saveAll(ctx context.Context, topics []*cluster.Topic) error {
	if err := s.reset(); err != nil {
		return err
	}
	for _, t := range topics {
		// The topics of the coordinators have no records that clients produce.
		if !cluster.InternalTopic(t.Name) {
			if err := s.saveTopic(ctx, t); err != nil {
				return err
			}
		}
	}
	// The names of the files must be durable before the report that lists them.
	for _, dir := range []string{undecidedDir, transactionsDir, recordsDir, "."} {
		if err := s.fs.SyncDir(path.Join(s.folder, dir)); err != nil {
			return err
		}
	}
	return s.saveReport()
}

// reset removes what an interrupted failback has saved, and creates the folders.
func (s *saver) reset() error {
	// The report goes first, and for good. An operator could otherwise replay a file that it names
	// and that is written only in part.
	err := errors.Join(s.fs.MkdirAll(s.folder), s.fs.RemoveAll(path.Join(s.folder, failbackReportFile)), s.fs.SyncDir(s.folder))
	if err != nil {
		return err
	}
	for _, name := range []string{recordsDir, schemasFile, newReportFile} {
		if err := s.fs.RemoveAll(path.Join(s.folder, name)); err != nil {
			return err
		}
	}
	return errors.Join(s.fs.MkdirAll(path.Join(s.folder, undecidedDir)), s.fs.MkdirAll(path.Join(s.folder, transactionsDir)))
}

// topicFiles are the files of one topic: for records outside transactions, for those of committed
// transactions, and for those whose outcome is not known.
type topicFiles struct{ plain, committed, undecided *recordFile }

// saveTopic writes the files of one topic, and adds those that have records to the report.
func (s *saver) saveTopic(ctx context.Context, t *cluster.Topic) (err error) {
	in := func(dir string) *recordFile { return s.file(t.Name, path.Join(dir, savedFileName(t))) }
	files := topicFiles{plain: in(recordsDir), committed: in(transactionsDir), undecided: in(undecidedDir)}
	files.committed.Transactional, files.undecided.Undecided = true, true
	if t.Name == schemasTopic {
		files.plain = s.file(t.Name, schemasFile)
		files.plain.Schemas = true
	}
	replicas := s.replicas[t.ID]
	slices.SortFunc(replicas, func(a, b stoppedReplica) int { return a.group.ID.Compare(b.group.ID) })
	for _, r := range replicas {
		failure := s.save(ctx, t.Name, r, files)
		if failure == nil {
			continue
		}
		failure = fmt.Errorf("%s-%d: %w", t.Name, r.group.ID.Partition, failure)
		if errors.Is(failure, errWriteSaved) || ctx.Err() != nil {
			err = failure
			break
		}
		// A replica that cannot be read stops only itself. Its files move aside with the others.
		s.report.Unread = append(s.report.Unread, failure.Error())
	}
	for _, f := range []*recordFile{files.plain, files.committed, files.undecided} {
		if f.out != nil {
			err = errors.Join(err, f.out.Close())
			s.report.Files = append(s.report.Files, f.SavedFile)
		}
	}
	return err
}

// savedFileName returns the name of a topic's files. It shortens a long one, because a file's name
// has at most 255 bytes, and a replay appends suffixes. Each record names its topic.
func savedFileName(t *cluster.Topic) string {
	const nameBytesMax = 180
	if len(t.Name) > nameBytesMax {
		return fmt.Sprintf("%s+%x.jsonl", t.Name[:nameBytesMax], t.ID[:])
	}
	return t.Name + ".jsonl"
}

// file returns a file for records of a topic. name is relative to the folder.
func (s *saver) file(topic, name string) *recordFile {
	return &recordFile{SavedFile: SavedFile{Topic: topic, Path: filepath.Join(s.report.Folder, name)}, fs: s.fs, name: path.Join(s.folder, name)}
}

// saveReport writes the report under another name, and renames it when it is durable.
func (s *saver) saveReport() error {
	text, err := json.MarshalIndent(s.report, "", "  ")
	if err != nil {
		return err
	}
	name := path.Join(s.folder, newReportFile)
	f, err := createText(s.fs, name)
	if err != nil {
		return err
	}
	_, err = f.Write(text)
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}
	if err := s.fs.Rename(name, path.Join(s.folder, failbackReportFile)); err != nil {
		return err
	}
	return s.fs.SyncDir(s.folder)
}

// save writes the records of one replica that readers of the new cluster do not get: those behind
// the fork, and those of transactions that the restore aborted. It leaves out transactions that
// were aborted here, too.
func (s *saver) save(ctx context.Context, topic string, r stoppedReplica, files topicFiles) error {
	id := r.group.ID
	folder := datadir.PartitionFolder(topic, id)
	who := segment.Identity{ClusterID: s.id.ClusterID, Incarnation: s.id.Incarnation, Partition: id}
	log, err := partition.OpenOfflineLog(r.fs, folder, who, r.group, r.shared)
	if err != nil {
		return err
	}
	defer log.Close()
	fork := s.forks[id]
	from := fork.End
	for _, first := range fork.Open { // a minimum: the order does not matter
		from = min(from, first)
	}
	if from = max(from, log.LogStart); from < log.LocalStart && !s.report.Whole {
		s.report.Gaps = append(s.report.Gaps, fmt.Sprintf("%s-%d: offsets %d to %d", topic, id.Partition, from, log.LocalStart-1))
	}
	ends, err := transactionEnds(log, from)
	if err != nil {
		return err
	}
	return log.Scan(from, func(b record.Batch) error {
		first, open := fork.Open[b.ProducerID()]
		if inBoth := b.NextOffset() <= fork.End && (!b.Transactional() || !open || b.BaseOffset() < first); inBoth || b.Control() {
			return ctx.Err()
		}
		to := files.plain
		if b.Transactional() {
			markers := ends[b.ProducerID()]
			next, _ := slices.BinarySearchFunc(markers, b.BaseOffset(), func(e transactionEnd, at record.Offset) int { return cmp.Compare(e.offset, at) })
			// The new cluster has such a batch, and decides its transaction itself.
			kept := s.keptOpen && b.NextOffset() <= fork.End
			switch ended := next < len(markers); {
			case ended && !markers[next].commit, !ended && kept:
				return nil
			case !ended, kept:
				to = files.undecided
			default:
				to = files.committed
			}
		}
		return errors.Join(to.write(id.Partition, b, log.LogStart), ctx.Err())
	})
}

// transactionEnd is a marker in a log.
type transactionEnd struct {
	offset record.Offset
	commit bool
}

// transactionEnds returns the markers of a log from an offset on, by producer id.
func transactionEnds(log *partition.OfflineLog, from record.Offset) (map[int64][]transactionEnd, error) {
	ends := map[int64][]transactionEnd{}
	return ends, log.Scan(from, func(b record.Batch) error {
		if !b.Control() || b.ProducerID() < 0 {
			return nil
		}
		commit, err := partition.Commits(b)
		list := ends[b.ProducerID()]
		if n := len(list); n > 0 && list[n-1].commit == commit {
			list = list[:n-1] // one entry stands for a run of equal ends, which saves memory
		}
		ends[b.ProducerID()] = append(list, transactionEnd{b.BaseOffset(), commit})
		return err
	})
}

// recordFile writes a SavedFile. The first record creates it.
type recordFile struct {
	SavedFile
	fs     disk.FS
	name   string    // in fs
	out    *textFile // nil until the first record
	reader record.Reader
}

// write appends the records of a batch, except those below logStart.
func (f *recordFile) write(partition int32, b record.Batch, logStart record.Offset) error {
	if err := f.reader.Reset(b, 0); err != nil {
		return fmt.Errorf("read batch at offset %d: %w", b.BaseOffset(), err)
	}
	for f.reader.Next() {
		r := f.reader.Record()
		if r.Offset < logStart {
			continue
		}
		if f.out == nil {
			out, err := createText(f.fs, f.name)
			if err != nil {
				return fmt.Errorf("%w: %w", errWriteSaved, err)
			}
			f.out = out
		}
		if err := writeLine(f.out, savedRecord(f.Topic, partition, b.Epoch(), r)); err != nil {
			return fmt.Errorf("%w: %w", errWriteSaved, err)
		}
		if n := len(f.Ranges); n == 0 || f.Ranges[n-1].Partition != partition {
			f.Ranges = append(f.Ranges, SavedRange{Partition: partition, First: r.Offset})
		}
		at := &f.Ranges[len(f.Ranges)-1]
		at.Last, at.Records = r.Offset, at.Records+1
	}
	return f.reader.Err()
}
