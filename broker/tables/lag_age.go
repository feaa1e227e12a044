package tables

import (
	"slices"
	"sync"
	"time"

	"tidewater/internal/observe/metrics"
	"tidewater/internal/record"
)

// marksMax bounds the marks of a partition. With more, the closest ones are joined.
const marksMax = 16

// lagAges measures for how long tables have lacked records. The timestamps of records cannot show
// that, since producers choose them. So each watch notes the ends of the logs, and the oldest end
// that a table has not reached says how far behind it is.
type lagAges struct {
	marks map[record.PartitionID][]firstSeen // the oldest first; owned by observe's caller

	mu      sync.Mutex
	samples []metrics.Sample // of the last observe
}

// firstSeen says that the records below end, from the previous mark on, were first seen at this
// time.
type firstSeen struct {
	end record.Offset
	at  time.Time
}

// observe compares the tables with their logs. each is Tables.eachLed.
func (a *lagAges) observe(now time.Time, each func(func(topic string, led []ledPartition))) {
	marks := map[record.PartitionID][]firstSeen{}
	var samples []metrics.Sample
	each(func(topic string, led []ledPartition) {
		age := time.Duration(0)
		for _, p := range led {
			if waiting := nextMarks(a.marks[p.id], &p, now); len(waiting) > 0 {
				marks[p.id], age = waiting, max(age, now.Sub(waiting[0].at))
			}
		}
		samples = append(samples, metrics.Of(age.Seconds(), topic))
	})
	a.marks = marks
	a.mu.Lock()
	defer a.mu.Unlock()
	a.samples = samples
}

// nextMarks drops the marks that the table has reached, and adds one for new records.
func nextMarks(marks []firstSeen, p *ledPartition, now time.Time) []firstSeen {
	marks = slices.DeleteFunc(marks, func(m firstSeen) bool { return m.end <= p.tableEnd })
	if p.HighWatermark <= p.tableEnd || len(marks) > 0 && p.HighWatermark <= marks[len(marks)-1].end {
		return marks
	}
	if marks = append(marks, firstSeen{p.HighWatermark, now}); len(marks) <= marksMax {
		return marks
	}
	// The joined mark keeps the earlier time, so that joining never hides lag.
	closest := 0
	for i := range marksMax {
		if marks[i+1].at.Sub(marks[i].at) < marks[closest+1].at.Sub(marks[closest].at) {
			closest = i
		}
	}
	marks[closest].end = marks[closest+1].end
	return slices.Delete(marks, closest+1, closest+2)
}

func (a *lagAges) read() []metrics.Sample {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.samples
}
