package move

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"tidewater/broker/cluster"
)

// The properties that block a topic.
const (
	SizeProperty  = "max.message.bytes"
	CodecProperty = "compression.type"
)

// Block makes Kafka refuse all records, because each gzip batch has more than 78 bytes. A marker
// has exactly 78, so transactions can still end. With less, their commits would hang.
var Block = map[string]string{SizeProperty: "78", CodecProperty: "gzip"}

// PropertyNames are the properties that this package reads.
var PropertyNames = []string{SizeProperty, CodecProperty, "segment.bytes", "cleanup.policy", "delete.retention.ms", "retention.ms", "retention.bytes",
	"message.timestamp.type", "message.timestamp.difference.max.ms", "message.timestamp.before.max.ms", "message.timestamp.after.max.ms"}

// Blocked reports whether the topic has the block.
func (p Properties) Blocked() bool {
	return p[SizeProperty].Value == Block[SizeProperty] && p[CodecProperty].Value == Block[CodecProperty]
}

func (p Properties) number(name string, otherwise int64) int64 {
	if n, err := strconv.ParseInt(p[name].Value, 10, 64); err == nil {
		return n
	}
	return otherwise
}

func (p Properties) hasPolicy(policy string) bool {
	return strings.Contains(p["cleanup.policy"].Value, policy)
}

// unblocked returns the properties without a block, which may be nil. A value that somebody has
// changed since the block stays.
func (p Properties) unblocked(b *cluster.SourceBlock) Properties {
	p = maps.Clone(p)
	for name, blocking := range Block {
		if b == nil || p[name].Value != blocking || !p[name].Own {
			continue
		}
		if value, own := b.Before[name]; own {
			p[name] = Property{Value: value, Own: true}
		} else {
			p[name] = Property{Value: p[name].Inherited}
		}
	}
	return p
}

// Own returns the topic's own values of the blocking properties.
func (p Properties) Own() map[string]string {
	own := map[string]string{}
	for name := range Block {
		if p[name].Own {
			own[name] = p[name].Value
		}
	}
	return own
}

// Unblocked returns the source's properties as they are without this link's block. It refuses
// another block, which must never be stored as the values to restore.
func (e Env) Unblocked(mirrors []*cluster.Mirror) (map[string]Properties, error) {
	all, err := e.Source.Properties(Names(mirrors))
	if err != nil {
		return nil, err
	}
	for _, m := range mirrors {
		if all[m.Name] = all[m.Name].unblocked(m.Block); all[m.Name][SizeProperty].Value == Block[SizeProperty] {
			return nil, Refuse("topic %s is blocked at the source, and this link does not have its old properties: "+
				"restore %s and %s there, or cut over with --no-block", m.Name, SizeProperty, CodecProperty)
		}
	}
	return all, nil
}

// alterTopicsMax limits the topics of one change of properties. A source may change them one after
// the other, and must finish within WriteTimeout. Each further attempt takes half as many.
const alterTopicsMax = 32

// alterAll changes the properties of topics, and goes on where its last call has stopped. It
// returns a refusal only after it has tried all topics. The next call then starts again.
func (m *Machine) alterAll(names []string, values map[string]map[string]string) error {
	if m.step.sent == nil {
		m.step.sent, m.step.refusal = map[string]bool{}, nil
	}
	unsent := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return m.step.sent[name] })
	for some := range slices.Chunk(unsent, max(1, alterTopicsMax>>(m.attempt-1))) {
		change := map[string]map[string]string{}
		for _, name := range some {
			change[name] = values[name]
		}
		if err := m.write(func() error { return m.Source.SetBlockProperties(change, false) }); Refused(err) {
			m.step.refusal = err
		} else if err != nil {
			return err
		}
		for _, name := range some {
			m.step.sent[name] = true
		}
	}
	if m.step.altered = m.step.refusal == nil; !m.step.altered {
		m.step.sent = nil
	}
	return m.step.refusal
}

// setBlock sets or lifts the block of the topics that have a stored one. When the brokers of all
// replicas report that, it advances to a step.
func (m *Machine) setBlock(on bool, step cluster.SwitchStep, change func(*cluster.Mirror)) error {
	var names []string
	values := map[string]map[string]string{}
	for _, mirror := range m.mirrors {
		if mirror.Block == nil {
			continue
		}
		names, values[mirror.Name] = append(names, mirror.Name), mirror.Block.Before
		if on {
			values[mirror.Name] = Block
		}
	}
	if len(names) == 0 {
		return m.advance(step, change)
	}
	// The change is sent even if the brokers seem to have it: they may lag behind an earlier one.
	refused := m.alterAll(names, values)
	if refused != nil && !Refused(refused) {
		return refused
	}
	switch some, all, err := m.Source.Blocked(names); {
	case err != nil:
		return err
	case on && all || !on && !some:
		return m.advance(step, change) // also after a refusal: the operator can make the change by hand
	case refused != nil:
		return fmt.Errorf("%w: grant AlterConfigs there; or stop the producers, and cut over with --no-block", refused)
	}
	return errors.New("some brokers of the source do not report the changed properties yet")
}

// Alarm says what is wrong at the source of a topic that is cut over, or returns "". The text has
// no number that grows, so it is stored once.
func Alarm(m *cluster.Mirror, t Topic, p Properties) string {
	if recreated(m, t) {
		return "the source has created the topic again: move its producers here"
	}
	for i, log := range t.Logs {
		if end := switchedAt(m, i); log.End > end {
			return fmt.Sprintf("the source has grown since the cutover, from offset %d of partition %d: "+
				"stop its producers, and read it from there: records are missing here, unless failed transactions have only added markers", end, i)
		}
	}
	if m.Block != nil && !p.Blocked() {
		return fmt.Sprintf("the source accepts writes again: set %s=%s and %s=%s there, and pause the tools that manage its topics",
			SizeProperty, Block[SizeProperty], CodecProperty, Block[CodecProperty])
	}
	return ""
}
