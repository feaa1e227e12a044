package move

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"tidewater/broker/cluster"
	"tidewater/internal/record"
)

const (
	// lagMax is how far the mirror may be behind when the block begins.
	lagMax = 2 * time.Second
	// stillTime is how long the source's ends must stand still after the block. A broker may have
	// checked a batch just before it.
	stillTime = 500 * time.Millisecond
)

// sample has the offsets of all partitions at one time.
type sample struct {
	pairs []Pair
	at    time.Time
}

// sample reads the offsets, and returns how long the source's ends have not changed.
func (m *Machine) sample() (now sample, still time.Duration, err error) {
	began := m.Now()
	if now.pairs, err = m.Pairs(m.mirrors); err != nil {
		return now, 0, err
	}
	now.at = m.Now()
	if len(m.step.first.pairs) != len(now.pairs) {
		m.step.first, m.step.recent = now, now
	}
	if !slices.EqualFunc(now.pairs, m.step.still.pairs, func(a, b Pair) bool { return a.Source.End == b.Source.End }) {
		m.step.still = now
	}
	return now, max(0, began.Sub(m.step.still.at)), nil
}

// behind says why the mirror has not reached the source's end.
func (p Pair) behind() error {
	if p.Local.Stable == p.Source.Stable {
		return fmt.Errorf("%s has an open transaction or unreplicated records at the source, from offset %d", p.Partition, p.Source.Stable)
	}
	return fmt.Errorf("%s ends at offset %d here, and at %d at the source", p.Partition, p.Local.Stable, p.Source.End)
}

// catchUp waits until the block will be short, and stores the properties that the block replaces.
func (m *Machine) catchUp() error {
	now, still, err := m.sample()
	if err != nil {
		return err
	}
	recent := m.step.recent
	if now.at.Sub(recent.at) > lagMax {
		m.step.recent = now
	}
	for i, p := range now.pairs {
		// Passing the first end proves that the transactions from before the cutover have ended.
		if p.Local.Stable < max(min(m.step.first.pairs[i].Source.End, p.Source.End), recent.pairs[i].Source.Stable) {
			return p.behind()
		}
	}
	if quiet := time.Duration(m.stored.QuietMs) * time.Millisecond; still < quiet {
		return fmt.Errorf("the source has not been quiet for %v", quiet)
	}
	if m.stored.NoBlock {
		return m.advance(stepDrain, nil)
	}
	before, err := m.Unblocked(m.mirrors)
	if err != nil {
		return err
	}
	return m.advance(stepBlock, func(next *cluster.Mirror) {
		next.Block = &cluster.SourceBlock{Before: before[next.Name].Own(), SinceMs: now.at.UnixMilli()}
	})
}

func (m *Machine) block() error {
	if !m.step.altered && m.late() { // after a long outage, a block would only fail sends
		return errors.New("no time is left for the block")
	}
	return m.setBlock(true, stepDrain, nil)
}

// drain waits until the mirror has all that the source has.
func (m *Machine) drain() error {
	now, still, err := m.sample()
	if err != nil {
		return err
	}
	if i := slices.IndexFunc(now.pairs, Pair.differs); i >= 0 {
		return now.pairs[i].behind()
	}
	if still < stillTime {
		return fmt.Errorf("the source's ends have not stood still for %v", stillTime)
	}
	return m.advance(stepSeal, nil)
}

func (p Pair) differs() bool { return p.Local.Stable != p.Source.End }

// seal waits until no leader copies any more. Only then are the ends here final.
func (m *Machine) seal() error {
	if err := m.Host.Fence(m.mirrors); err != nil {
		return err
	}
	m.sealedHere = true
	return m.advance(stepCopyGroups, nil)
}

// localEnds returns the ends of the logs here, if no transaction is open in them.
func (m *Machine) localEnds() (map[string][]record.Offset, error) {
	topics, err := m.Local.Topics(Names(m.mirrors))
	if err != nil {
		return nil, err
	}
	ends := map[string][]record.Offset{}
	for _, name := range Names(m.mirrors) {
		if err := topics[name].Err; err != nil {
			return nil, err
		}
		for i, log := range topics[name].Logs {
			if log.Stable != log.End {
				return nil, fmt.Errorf("%s-%d has an open transaction here, from offset %d", name, i, log.Stable)
			}
			ends[name] = append(ends[name], record.Offset(log.End))
		}
	}
	return ends, nil
}

// copyGroups copies groups and schemas, and then looks at the source for the last time.
func (m *Machine) copyGroups() error {
	ends, err := m.localEnds()
	if err != nil {
		return err
	}
	if !m.stored.Force {
		if err := m.Host.CopyRest(); err != nil {
			return err
		}
		if err := m.checkBlock(); err != nil {
			return err
		}
		pairs, err := m.Pairs(m.mirrors)
		if err != nil {
			return err
		}
		if slices.ContainsFunc(pairs, Pair.differs) {
			return m.advance(stepDrain, nil)
		}
	}
	return m.advance(stepAccept, func(next *cluster.Mirror) {
		final := ends[next.Name]
		for i := range min(len(final), len(next.Ends)) {
			if m.stored.Force { // a restored log can have records of producers above its cutover
				final[i] = min(final[i], next.Ends[i])
			}
		}
		next.Ends = final
	})
}

func (m *Machine) checkBlock() error {
	if m.stored.NoBlock {
		return nil
	}
	_, all, err := m.Source.Blocked(Names(m.mirrors))
	if err == nil && !all {
		return Refuse("something has lifted the block: pause the tools that manage the source's topics, such as Strimzi or Terraform")
	}
	return err
}

// accept opens the topics for producers. The bucket gets this step first, or a restored cluster
// would append the source's records to those of producers.
func (m *Machine) accept() error {
	if !m.sealedHere && !m.stored.Force {
		ends, err := m.localEnds()
		if err != nil {
			return err
		}
		var lost, newer bool // after a restore
		for _, mirror := range m.mirrors {
			for i, end := range ends[mirror.Name] {
				lost, newer = lost || int64(end) < switchedAt(mirror, i), newer || int64(end) > switchedAt(mirror, i)
			}
		}
		if !newer { // during the outage, an operator may have lifted the block
			m.progressed.Store(true) // for a new deadline
			return m.advance(stepDrain, nil)
		} else if lost {
			return errors.New("a restore has lost records that only the source has: accept that with 'tidewater link cutover --force'")
		}
	}
	if err := m.Host.SaveToBucket(); err != nil {
		return fmt.Errorf("%w: if it is lost, stop the source's producers, wait for a lag of 0, and run 'tidewater link cutover --force' twice", err)
	}
	return m.advance("", func(next *cluster.Mirror) { next.State, next.Switch, next.Cause = cluster.MirrorCutOver, nil, "" })
}

// undoBlock has no deadline: only the stored mirrors have the source's old properties.
func (m *Machine) undoBlock() error {
	return m.setBlock(false, "", func(next *cluster.Mirror) {
		if next.State, next.Switch, next.Block = cluster.Mirroring, nil, nil; next.Cause != "" {
			next.State = cluster.MirrorStopped
		}
	})
}
