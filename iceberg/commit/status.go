package commit

import (
	"strconv"
	"strings"
	"time"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/iceberg/deviation"
	"tidewater/iceberg/history"
	"tidewater/iceberg/maintain"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/logio"
)

// Status describes a table for operators.
type Status struct {
	Table catalog.Ident
	// Offsets end where the table diverges from the log or may have aborted rows, so that retention
	// keeps the records from there.
	Offsets snapshot.Offsets
	// LeftOut says why the last round did not include a partition. It is nil if it included all.
	LeftOut error
	// Unapplied says why the table does not follow a property of its topic, or is nil.
	Unapplied error
	// Rebuild is Running until the tables of a cancelled rebuild are dropped, too. rebuilt has the
	// offsets of the new table, as far as they are known.
	Rebuild maintain.Rebuild
	rebuilt map[int32]snapshot.Mark
	// Commits counts the commits that moved the table's offsets since the committer was created.
	Commits int64
	// DeadLetters and Dropped count the records that got no row in the table since the committer was
	// created.
	DeadLetters, Dropped int64
	// Files is the number of live data files by the newest snapshot, without those of dead letters.
	Files  int64
	Merges maintain.Merges
	// Snapshots is the number of the table's snapshots. Expired and Deleted count the snapshots and
	// the orphans that were removed since the committer was created, of dead letters too.
	Snapshots, Expired, Deleted int64
	Notice                      Notice
	// KeysMovedAt is the time of this committer's last round in which a key had records in several
	// partitions. NoKeyIndex says why each round reads the keys of all rows, or is nil.
	KeysMovedAt time.Time
	NoKeyIndex  error
	// Uncarried and Skipped are the sums of SummaryUncarried and SummarySkipped since the committer
	// was created.
	Uncarried, Skipped int64
	// HeadTime is the time of the newest snapshot.
	HeadTime time.Time
	// Deviations must not be changed.
	Deviations deviation.List
}

// Status returns the state after the last round.
func (c *Committer) Status() Status {
	s := Status{Table: c.tables.Main.Ident, Offsets: c.history.SafeOffsets(), DeadLetters: c.letters, Dropped: c.dropped,
		Commits: c.commits, LeftOut: c.absences.leftOut, Notice: c.evolver.notice, Deviations: c.deviations.List(), HeadTime: c.tables.Main.HeadTime,
		KeysMovedAt: c.upserter.counts.keysMovedAt, Uncarried: c.upserter.counts.uncarried, Skipped: c.upserter.counts.skipped}
	s.Unapplied, s.Rebuild, s.rebuilt = c.unapplied, c.rebuilder.report, c.rebuilder.ends
	s.Rebuild.Running = c.rebuilder.due()
	s.Merges, s.Expired, s.Deleted = c.maintainer.Counts()
	if c.upserter.keys != nil {
		s.NoKeyIndex = c.upserter.keys.Slow()
	}
	if c.tables.Main.Meta != nil && c.tables.Main.Meta.CurrentSnapshot() != nil {
		s.Snapshots = int64(len(c.tables.Main.Meta.Snapshots()))
		text, _ := snapshot.SummaryValue(c.tables.Main.Meta.CurrentSnapshot(), "total-data-files")
		s.Files, _ = strconv.ParseInt(text, 10, 64) // an engine may have left no total
	}
	return s
}

// noticeBytesMax limits the text of a notice that is shown.
const noticeBytesMax = 500

// Notice reports that values are not in the column or table where users expect them, or that keys
// may be missing after a restore. The zero value is none.
type Notice struct {
	Since time.Time
	Text  string
}

func noticeOf(meta icetable.Metadata) Notice {
	since, text, _ := strings.Cut(meta.Properties()[snapshot.PropertyNotice], " ")
	ms, err := strconv.ParseInt(since, 10, 64)
	if err != nil {
		return Notice{}
	}
	return Notice{time.UnixMilli(ms), strings.ToValidUTF8(text[:min(len(text), noticeBytesMax)], "")}
}

// notify logs a notice, and returns the update that stores it.
func notify(t *snapshot.Table, text string) icetable.Update {
	t.Config.Log.Warn("values of a table are not in their usual column", "table", t.Ident.String(), "notice", text)
	return icetable.NewSetPropertiesUpdate(ice.Properties{snapshot.PropertyNotice: snapshot.NoticeText(t.Config.Now(), text)})
}

// Stopped returns the error with which a committer stops at a table, if the table's metadata and
// the offsets of its logs show the cause. Only a committer finds other causes, such as an invalid
// record. logs must have been read before meta.
func Stopped(ident catalog.Ident, meta icetable.Metadata, logs map[int32]logio.Offsets) (err error) {
	t := &snapshot.Table{Config: &snapshot.Config{Ident: ident}, Ident: ident, Meta: meta}
	if t.Offsets, err = snapshot.ParseOffsets(meta.Properties()[snapshot.PropertyOffsets]); err != nil {
		return t.Stopped(err.Error())
	}
	if err := t.CheckAncestry(); err != nil {
		return err
	}
	if diverged, err := t.Divergence(); err != nil {
		return err
	} else if len(diverged) > 0 {
		return history.StopDiverged(t, diverged)
	}
	missed := snapshot.PartitionOffsets{}
	for p, m := range t.Offsets.Marks {
		if snapshot.HasUpserts(meta) && m.Start < m.End && m.End < logs[p].LogStart {
			missed.Add(p, m.End)
		}
	}
	if len(missed) > 0 {
		return stopMissed(t, missed)
	}
	if reason, ok := strings.CutPrefix(meta.Properties()[snapshot.PropertyStopped], stopPrefix(t)); ok {
		return t.Stopped(reason, snapshot.Accept)
	}
	return deviation.EditStop(t)
}
