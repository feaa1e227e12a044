package offline

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"tidewater/broker/cluster"
	"tidewater/broker/log/journal"
	"tidewater/broker/replicas/datadir"
	"tidewater/internal/record"
)

// readDirs notes the replicas of all data directories, and returns their topics. A journal that
// cannot be read stops only its directory: the report names it and its partitions, and its files
// move aside with the others.
func (s *saver) readDirs(dirs []*datadir.Dir, log *slog.Logger) ([]*cluster.Topic, error) {
	var controller *journal.Group
	var readable []string
	for _, d := range dirs {
		groups, store, err := readJournal(d.Path, s.id, log)
		if datadir.CheckJournal(d.Path) != nil {
			err = errors.New("the journal is gone")
		}
		if err != nil {
			s.setAside(d.Path, err)
			continue
		}
		if i := slices.IndexFunc(groups, func(g journal.Group) bool { return g.ID == cluster.GroupID() }); i >= 0 {
			controller = &groups[i]
		}
		if err := s.add(d.Path, groups, store, log); err != nil {
			return nil, err
		}
		readable = append(readable, d.Path)
	}
	if controller != nil {
		v, err := cluster.RecoveredView(filepath.Join(dirs[0].Path, datadir.ControllerDir), controller, log)
		if err == nil {
			return v.Topics(), nil
		}
		s.report.UnreadJournals = append(s.report.UnreadJournals, fmt.Sprintf("%s: read the controller's state: %v", dirs[0].Path, err))
	}
	// The controller's log is unreadable. Or the broker never started after its restore: it then has no
	// journal, and no replicas.
	return s.topicsOfFolders(readable)
}

// setAside reports a directory whose journal cannot be read, and its partitions. Only the journal
// says where their logs end.
func (s *saver) setAside(dir string, cause error) {
	folders, err := replicaFolders(dir)
	s.report.UnreadJournals = append(s.report.UnreadJournals, fmt.Sprintf("%s: %v", dir, errors.Join(cause, err)))
	for _, f := range folders {
		if !cluster.InternalTopic(f.topic) {
			s.report.Unread = append(s.report.Unread, fmt.Sprintf("%s-%d: the journal in %s is unreadable", f.topic, f.id.Partition, dir))
		}
	}
}

// topicsOfFolders returns the topics of the noted replicas by the names of their folders. It
// reports the replicas for which that is not certain: their records could be replayed into a wrong
// topic.
func (s *saver) topicsOfFolders(dirs []string) (topics []*cluster.Topic, _ error) {
	named, ids := map[record.TopicID]replicaFolder{}, map[string]int{}
	for _, dir := range dirs {
		folders, err := replicaFolders(dir)
		if err != nil {
			return nil, err
		}
		for _, f := range folders {
			if _, seen := named[f.id.Topic]; !seen && len(s.replicas[f.id.Topic]) > 0 {
				named[f.id.Topic] = f
				ids[f.topic]++ // a deleted topic and its successor have the same name
			}
		}
	}
	for _, id := range slices.SortedFunc(maps.Keys(s.replicas), func(a, b record.TopicID) int { return slices.Compare(a[:], b[:]) }) {
		f, found := named[id]
		if found && !f.cut && ids[f.topic] == 1 {
			topics = append(topics, &cluster.Topic{Name: f.topic, ID: id})
			continue
		}
		for _, r := range s.replicas[id] {
			if r.group.ID != cluster.GroupID() {
				s.report.Unread = append(s.report.Unread, fmt.Sprintf("%s-%d: only the controller's state has the name of topic %s for certain",
					cmp.Or(f.topic, id.String()), r.group.ID.Partition, id))
			}
		}
	}
	slices.SortFunc(topics, func(a, b *cluster.Topic) int { return cmp.Compare(a.Name, b.Name) })
	return topics, nil
}

// replicaFolder is what the name of a replica's folder says (datadir.ParsePartitionFolder).
type replicaFolder struct {
	topic string
	id    record.PartitionID
	cut   bool
}

// replicaFolders lists the folders of the replicas in a data directory.
func replicaFolders(dir string) (folders []replicaFolder, _ error) {
	entries, err := os.ReadDir(filepath.Join(dir, datadir.PartitionsDir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, e := range entries {
		if topic, id, cut, ok := datadir.ParsePartitionFolder(e.Name()); ok {
			folders = append(folders, replicaFolder{topic, id, cut})
		}
	}
	return folders, err
}
