package group

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
)

// consumerReader decodes the records of consumer groups. A count may be wrong, so lists grow as
// their elements are read.
type consumerReader struct{ kbin.Reader }

func (d *consumerReader) value(r *consumerRecord) {
	switch r.kind {
	case epochKey:
		r.epoch = d.Int32()
		d.tags(func(tag uint32, v *consumerReader) {
			if tag == 0 {
				r.hash = uint64(v.Int64())
			}
		})
		return
	case targetEpochKey:
		r.epoch = d.Int32()
	case patternKey:
		r.pattern = &pattern{topics: d.strings()}
		d.Int64()
		r.pattern.at = d.Int64()
	case memberKey:
		r.member = d.member()
		return
	case targetKey:
		r.member = &consumer{}
		for _, h := range d.topics() {
			r.member.target = append(r.member.target, h.ref)
		}
	case currentKey:
		m := &consumer{epoch: d.Int32(), previous: d.Int32(), state: memberState(d.Int8())}
		m.held, m.revoking = d.topics(), d.topics()
		r.member = m
	}
	d.tags(nil)
}

// tags reads the tags at the end of a struct.
func (d *consumerReader) tags(each func(tag uint32, v *consumerReader)) {
	for n := d.Uvarint(); n > 0 && d.Ok(); n-- {
		tag := d.Uvarint()
		v := consumerReader{kbin.Reader{Src: d.Span(int(d.Uvarint()))}}
		if each != nil && d.Ok() {
			each(tag, &v)
		}
	}
}

func (d *consumerReader) strings() []string {
	return readList(d, (*consumerReader).CompactString)
}

func (d *consumerReader) member() *consumer {
	m := &consumer{instance: d.CompactNullableString(), rack: d.CompactNullableString()}
	m.client = Client{ID: d.CompactString(), Host: d.CompactString()}
	m.topics = d.strings()
	if regex := d.CompactNullableString(); regex != nil {
		m.regex = *regex
	}
	m.rebalance = time.Duration(d.Int32()) * time.Millisecond
	if a := d.CompactNullableString(); a != nil {
		m.assignor = *a
	}
	d.tags(func(tag uint32, v *consumerReader) {
		if tag == 0 && v.Int8() > 0 {
			m.classic = v.classicSide()
		}
	})
	slices.Sort(m.topics)
	return m
}

// topics reads partitions by topic, with the epochs in which the member got them, if there are any.
func (d *consumerReader) topics() (out []ownedPartition) {
	for n := d.CompactArrayLen(); n > 0 && d.Ok(); n-- {
		topic, first := d.Uuid(), len(out)
		for p := d.CompactArrayLen(); p > 0 && d.Ok(); p-- {
			out = append(out, ownedPartition{ref: ref{topic, d.Int32()}})
		}
		d.tags(func(tag uint32, v *consumerReader) {
			if tag != 0 || int(v.CompactArrayLen()) != len(out)-first {
				return
			}
			for i := first; i < len(out); i++ {
				out[i].since = v.Int32()
			}
		})
	}
	slices.SortFunc(out, func(a, b ownedPartition) int { return a.ref.compare(b.ref) })
	return slices.CompactFunc(out, func(a, b ownedPartition) bool { return a.ref == b.ref })
}
