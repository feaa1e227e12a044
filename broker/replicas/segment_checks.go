package replicas

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"sync"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/replicas/datadir"
	"tidewater/internal/disk"
	"tidewater/internal/loop"
	"tidewater/internal/objstore"
	"tidewater/internal/observe/loglimit"
	"tidewater/internal/record"
)

// A local segment may be the last copy of an object that the bucket has lost. In an outage the
// bucket cannot be asked, so each replica asks in advance:
//
//	├── checked ──┼── archived ──┼── only here ──┤
//	              ▲ segmentCheck.End

const (
	// checkEvery is the pause between two looks for segments to check.
	checkEvery = 2 * time.Second
	// checkRetryAfter is a replica's pause after a check that failed.
	checkRetryAfter = time.Minute
	// A check is repeated after recheckAfter. It counts for checkValid, which covers a weekend.
	recheckAfter, checkValid = 12 * time.Hour, 72 * time.Hour
	// Checks cost requests. Replicas with few unchecked bytes wait; together these bytes take at most
	// uncheckedShare of a disk.
	uncheckedShare = 0.01
	// checkStepBytes is about how much one question covers, so that it ends within freeTimeout.
	checkStepBytes = 256 << 20
	// saveChecksEvery is the least time between two writes of new checks.
	saveChecksEvery = 10 * time.Second
	checksVersion   = 1
)

// segmentCheck says that the bucket had a replica's local records below End, at AtMs or later.
type segmentCheck struct {
	End  record.Offset `json:"end"`
	AtMs int64         `json:"at_ms"`
}

// endWithin returns End, or 0 if the check is older than age. A check from the future has an
// unknown age.
func (c segmentCheck) endWithin(now time.Time, age time.Duration) record.Offset {
	if since := now.Sub(time.UnixMilli(c.AtMs)); since < 0 || since > age {
		return 0
	}
	return c.End
}

// checksFile is the content of datadir.CheckedFile.
type checksFile struct {
	Version     int                     `json:"version"`
	Incarnation uint64                  `json:"incarnation"`
	Partitions  map[string]segmentCheck `json:"partitions"`
}

// segmentChecks are the checks of a data directory. They are saved, because a broker may restart
// in an outage. They are safe for concurrent use, but save has one caller.
type segmentChecks struct {
	path  string
	saved time.Time

	mu   sync.Mutex // guards what follows
	file checksFile
	// added and revoked say how file differs from the disk.
	added, revoked bool
}

// load reads the checks. Without a valid file, no segment counts as checked.
func (s *segmentChecks) load(dir string, incarnation uint64) {
	s.path = filepath.Join(dir, datadir.CheckedFile)
	s.file = checksFile{checksVersion, incarnation, map[string]segmentCheck{}}
	var found checksFile
	text, err := os.ReadFile(s.path)
	if err == nil && json.Unmarshal(text, &found) == nil && found.Version == checksVersion && found.Incarnation == incarnation {
		maps.Copy(s.file.Partitions, found.Partitions)
	}
}

func (s *segmentChecks) of(id record.PartitionID) segmentCheck {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.file.Partitions[id.String()]
}

// replace stores a new check, unless the old one was revoked while the bucket was asked.
func (s *segmentChecks) replace(id record.PartitionID, old, next segmentCheck) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.file.Partitions[id.String()] == old {
		s.file.Partitions[id.String()], s.added = next, true
	}
}

// revoke forgets the check of a partition.
func (s *segmentChecks) revoke(id record.PartitionID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, known := s.file.Partitions[id.String()]; known {
		delete(s.file.Partitions, id.String())
		s.revoked = true
	}
}

func (s *segmentChecks) revokeAll() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.revoked = s.revoked || len(s.file.Partitions) > 0
	clear(s.file.Partitions)
}

// save writes the checks if one was revoked, or if there are new ones and pause has passed.
func (s *segmentChecks) save(now time.Time, pause time.Duration) error {
	s.mu.Lock()
	revoked := s.revoked
	if !revoked && (!s.added || now.Sub(s.saved) < pause) {
		s.mu.Unlock()
		return nil
	}
	// This also drops the checks of replicas that have left.
	maps.DeleteFunc(s.file.Partitions, func(_ string, c segmentCheck) bool { return now.Sub(time.UnixMilli(c.AtMs)) > checkValid })
	text, _ := json.Marshal(s.file) // numbers and strings do not fail
	s.added, s.revoked, s.saved = false, false, now
	s.mu.Unlock()

	err := datadir.WriteFile(s.path, text)
	if err == nil {
		return nil
	}
	if revoked { // the next start must not find the old file, and a removal needs no space
		err = errors.Join(err, os.RemoveAll(s.path))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.added = true
	return err
}

// RevokeChecks removes the saved checks from data directories that are locked, but not started.
func RevokeChecks(dirs []*Dir) (err error) {
	for _, d := range dirs {
		err = errors.Join(err, os.RemoveAll(filepath.Join(d.Path, datadir.CheckedFile)), disk.SyncDir(d.Path))
	}
	return err
}

// CheckSegments asks the bucket for the objects of local segments, until ctx ends.
func (ps *Set) CheckSegments(ctx context.Context) error {
	return loop.Every(ctx, checkEvery, func() {
		if ps.cfg.Bucket.Stopped() || ps.cfg.Bucket.Away(time.Now()) {
			return
		}
		for _, d := range ps.dirs.all {
			all := ps.In(d)
			_, total := d.space.read()
			for _, h := range all {
				if time.Since(h.checking.failed) < checkRetryAfter {
					continue
				}
				err := h.checkSegments(ctx, time.Now(), int64(uncheckedShare*float64(total))/int64(len(all)))
				if err != nil {
					h.checking.failed = time.Now() // so the next round reaches the other replicas
				}
				if unanswered(err) {
					return // the bucket's own loops report an outage
				}
				if err != nil {
					d.checks.revoke(h.ID())
				}
				ps.stepped(ctx, h, "check of uploaded segments", &h.checking.errors, err)
			}
		}
	})
}

// unanswered reports whether an error says nothing about the bucket's objects. A denied access is
// an answer: stores also return it for a bucket that was deleted.
func unanswered(err error) bool {
	return errors.Is(err, objstore.ErrUnavailable) || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled)
}

// checkFailures are the failed checks of a replica. Only CheckSegments uses them.
type checkFailures struct {
	failed time.Time
	errors loglimit.RepeatFilter
}

// checkSegments checks the segments without a fresh check, if they have more than bytesMin.
func (h *Replica) checkSegments(ctx context.Context, now time.Time, bytesMin int64) error {
	if !h.Tiered() || cluster.InternalTopic(h.Topic) {
		return nil
	}
	spares := h.Spares()
	if len(spares) == 0 {
		return nil
	}
	// An extended check keeps its time, which is that of its oldest part. If it is due again, or its
	// segments have left the disk, a new one begins. The old one counts until that is complete.
	old := h.on.checks.of(h.ID())
	next := old
	if old.endWithin(now, recheckAfter) < spares[0].Next {
		next = segmentCheck{AtMs: now.UnixMilli()}
	}
	var steps []record.Offset
	var unchecked, inSteps int64
	for i, s := range spares {
		if s.Next <= next.End {
			continue
		}
		if unchecked += s.Bytes; unchecked-inSteps >= checkStepBytes || i == len(spares)-1 {
			steps, inSteps = append(steps, s.Next), unchecked
		}
	}
	if unchecked <= bytesMin {
		return nil
	}
	for _, end := range steps {
		ask, stop := context.WithTimeout(ctx, freeTimeout)
		_, err := h.CheckBucket(ask, next.End, end)
		stop()
		if err != nil {
			return err
		}
		if next.End = end; end >= old.End || end == steps[len(steps)-1] {
			h.on.checks.replace(h.ID(), old, next)
			old = next
		}
	}
	return nil
}
