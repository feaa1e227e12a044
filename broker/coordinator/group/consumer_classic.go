package group

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// classicMetadata is the classic protocol's data of a member of a consumer group. Members use the
// classic protocol while a group's clients are upgraded.
type classicMetadata struct {
	session   time.Duration
	protocols []kmsg.JoinGroupRequestProtocol
}

func (s *classicMetadata) equal(o *classicMetadata) bool {
	if s == nil || o == nil {
		return s == o
	}
	return s.session == o.session && slices.EqualFunc(s.protocols, o.protocols, func(a, b kmsg.JoinGroupRequestProtocol) bool {
		return a.Name == b.Name && string(a.Metadata) == string(b.Metadata)
	})
}

func (s *classicMetadata) appendTo(b []byte) []byte {
	b = kbin.AppendInt32(b, int32(s.session.Milliseconds()))
	b = kbin.AppendCompactArrayLen(b, len(s.protocols))
	for _, p := range s.protocols {
		b = append(kbin.AppendCompactBytes(kbin.AppendCompactString(b, p.Name), notNil(p.Metadata)), 0)
	}
	return append(b, 0)
}

func (d *consumerReader) classicSide() *classicMetadata {
	s := &classicMetadata{session: time.Duration(d.Int32()) * time.Millisecond}
	for n := d.CompactArrayLen(); n > 0 && d.Ok(); n-- {
		s.protocols = append(s.protocols, kmsg.JoinGroupRequestProtocol{Name: d.CompactString(), Metadata: slices.Clone(d.CompactBytes())})
		d.tags(nil)
	}
	return s
}
