package generator

import "time"

// ackStep is the resolution of Acks.
const ackStep = 20 * time.Millisecond

// Acks records when a run got its acks.
type Acks struct {
	First time.Time `json:"first"`
	// Counts has the number of acks in each 20 ms, starting at First.
	Counts []int64 `json:"counts"`
}

func (a *Acks) add(now time.Time) {
	if a.First.IsZero() {
		a.First = now
	}
	step := int(now.Sub(a.First) / ackStep)
	for step >= len(a.Counts) {
		a.Counts = append(a.Counts, 0)
	}
	a.Counts[step]++
}

// Commit is a moment at which a table had a number of rows.
type Commit struct {
	At   time.Time
	Rows int64
}

// UntilCommitted returns the microseconds from each ack to its row. Commits are in the order of
// time, and rowsBefore is the number of rows that do not belong to this run.
//
// The n-th ack is matched with the first commit that has n rows of the run. This is exact if the
// table takes records in the order of their acks. If some partitions are ahead of others, the mean
// is still exact, but the tail is too short. Acks without a commit are left out.
func (a *Acks) UntilCommitted(commits []Commit, rowsBefore int64) *Histogram {
	h, rows := &Histogram{}, rowsBefore
	for step, count := range a.Counts {
		acked := a.First.Add(time.Duration(step)*ackStep + ackStep/2)
		for range count {
			rows++
			for len(commits) > 0 && commits[0].Rows < rows {
				commits = commits[1:]
			}
			if len(commits) == 0 {
				return h
			}
			h.Add(commits[0].At.Sub(acked).Microseconds())
		}
	}
	return h
}
