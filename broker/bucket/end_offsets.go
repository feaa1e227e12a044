package bucket

import (
	"maps"
	"slices"
	"sync"

	"tidewater/broker/peer/rpc"
	"tidewater/internal/record"
	"tidewater/tiering/archive"
	"tidewater/tiering/manifest"
)

// EndOffsets is how far the bucket, and the tables in it, hold partitions: those that this broker
// leads, by its own uploads, and those of the others, as they reported it. It has no goroutine,
// clock or network, so that the simulation runs it, too.
//
//	a broker           another broker
//	  │ Answer ── rpc.Ends ──► Add
//	  │                        End, Start: tables stop there
//	  │                        Cut: what a restore of several partitions may rely on
type EndOffsets struct {
	fault Fault

	mu     sync.Mutex     // guards what follows
	tails  *archive.Tails // nil until Connect
	series manifest.Series
	// leaders are what the leaders of partitions reported.
	leaders map[record.PartitionID]rpc.PartitionMark
	// tables are the ends of what tables hold, as the brokers that write them reported.
	tables map[record.PartitionID]rpc.PartitionMark
	others map[int32]manifest.Series // tail series of the other brokers since their last start
}

// Fault breaks this package on purpose: the simulation shows that it notices.
type Fault struct {
	// ReportCommitted lets a broker report what is committed as if the bucket had it.
	ReportCommitted bool
	// ForgetStop lets a broker that has answered a promote ack again after a restart.
	ForgetStop bool
}

// NewEndOffsets returns EndOffsets that know nothing.
func NewEndOffsets(f Fault) *EndOffsets {
	return &EndOffsets{fault: f, leaders: map[record.PartitionID]rpc.PartitionMark{},
		tables: map[record.PartitionID]rpc.PartitionMark{}, others: map[int32]manifest.Series{}}
}

// Connect sets the writer of this broker's tail objects, and its series.
func (e *EndOffsets) Connect(series manifest.Series, tails *archive.Tails) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.series, e.tails = series, tails
}

// Tails returns the writer of tail objects, nil before Connect.
func (e *EndOffsets) Tails() *archive.Tails {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.tails
}

// Answer returns how far the bucket holds the partitions that this broker leads, of one topic, or
// of all for a zero id. parts are the partitions that the broker archives.
func (e *EndOffsets) Answer(topic record.TopicID, parts []archive.HostedPartition) rpc.EndsAnswer {
	e.mu.Lock()
	tails, a := e.tails, rpc.EndsAnswer{Boot: e.series.Boot}
	e.mu.Unlock()
	if tails == nil {
		return a
	}
	for _, led := range parts {
		id, marks := led.Archive.Dir().ID, led.Source.Marks()
		if !topic.IsZero() && id.Topic != topic || !marks.Leading {
			continue
		}
		end, ok := tails.Confirmed(id)
		if e.fault.ReportCommitted {
			end, ok = marks.HighWatermark, true
		}
		if ok {
			a.Ends = append(a.Ends, rpc.PartitionMark{ID: id, Start: tails.BucketStart(id), End: end})
		}
	}
	return a
}

// Add stores a broker's answer.
func (e *EndOffsets) Add(node int32, a *rpc.EndsAnswer) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if a.Boot > 0 {
		e.others[node] = manifest.Series{Node: node, Boot: a.Boot}
	}
	for _, m := range a.Ends {
		// An answer of a former leader may arrive after its successor's. The bucket keeps what it has, so
		// the higher end is right.
		old := e.leaders[m.ID]
		e.leaders[m.ID] = rpc.PartitionMark{ID: m.ID, Start: max(old.Start, m.Start), End: max(old.End, m.End)}
	}
}

// SetTable stores how far a table is, as the broker that writes it reports.
func (e *EndOffsets) SetTable(marks []rpc.PartitionMark) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, m := range marks {
		e.tables[m.ID] = m
	}
}

// Forget deletes what is known of a deleted topic.
func (e *EndOffsets) Forget(topic record.TopicID) {
	e.mu.Lock()
	defer e.mu.Unlock()
	maps.DeleteFunc(e.leaders, func(id record.PartitionID, _ rpc.PartitionMark) bool { return id.Topic == topic })
	maps.DeleteFunc(e.tables, func(id record.PartitionID, _ rpc.PartitionMark) bool { return id.Topic == topic })
}

func (e *EndOffsets) ofLeader(id record.PartitionID) (rpc.PartitionMark, bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	m, ok := e.leaders[id]
	return m, ok
}

// End returns how far the bucket is known to hold a partition, whoever leads it: tables stop there.
// It is exclusive, and 0 if nothing is known.
func (e *EndOffsets) End(id record.PartitionID) record.Offset {
	m, _ := e.ofLeader(id)
	return max(e.ownEnd(id), m.End)
}

// ownEnd is End by this broker's own uploads.
func (e *EndOffsets) ownEnd(id record.PartitionID) record.Offset {
	if tails := e.Tails(); tails != nil {
		return tails.BucketEnd(id)
	}
	return 0
}

// Start returns the log start that the bucket has stored, whoever leads the partition. What was
// deleted below it stays deleted after a restore.
func (e *EndOffsets) Start(id record.PartitionID) record.Offset {
	m, _ := e.ofLeader(id)
	if tails := e.Tails(); tails != nil {
		return max(tails.BucketStart(id), m.Start)
	}
	return m.Start
}

// EndOfLeader returns the end that the leader of a partition reported to this broker, and false if
// it has reported none.
func (e *EndOffsets) EndOfLeader(id record.PartitionID) (record.Offset, bool) {
	m, ok := e.ofLeader(id)
	return m.End, ok
}

// TableEnd returns how far a partition's table was when the broker that writes it last reported.
func (e *EndOffsets) TableEnd(id record.PartitionID) rpc.PartitionMark {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.tables[id]
}

// Cut sets the ends of partitions for a cut, and sorts them. It follows an exchange with all
// leaders.
func (e *EndOffsets) Cut(parts []manifest.CutEnd) {
	tails := e.Tails()
	for i := range parts {
		p := &parts[i]
		// An end that is not known is not 0: a restore must not take the partition for empty.
		p.End = archive.EndUnknown // below every offset
		if tails != nil {
			if own, ok := tails.Confirmed(p.Partition); ok {
				p.End = own
			}
		}
		if m, ok := e.ofLeader(p.Partition); ok {
			p.End = max(p.End, m.End)
		}
	}
	slices.SortFunc(parts, func(a, b manifest.CutEnd) int { return a.Partition.Compare(b.Partition) })
}

// Live returns the tail series that are being written, this broker's first.
func (e *EndOffsets) Live() []manifest.Series {
	e.mu.Lock()
	defer e.mu.Unlock()
	out := []manifest.Series{e.series}
	for _, node := range slices.Sorted(maps.Keys(e.others)) {
		out = append(out, e.others[node])
	}
	return out
}
