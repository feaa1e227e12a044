package group

import (
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Two members name 50,000 protocols each, of which they share the last. Shows that a join
// and the vote go over them once, not for each with each of the other's: of all that a
// request may name that takes minutes, in which no group of the broker is served.
func TestManyProtocols(t *testing.T) {
	protocols := func(prefix string) (out []kmsg.JoinGroupRequestProtocol) {
		for i := range 50_000 {
			out = append(out, kmsg.JoinGroupRequestProtocol{Name: fmt.Sprint(prefix, i)})
		}
		return append(out, out[0], kmsg.JoinGroupRequestProtocol{Name: "range"}) // one is named twice
	}
	g := newGroup(&core{}, "g", payer{}, time.UnixMilli(0)).classic()
	g.g.protocolType = consumerProtocolType
	a, b := &member{id: "a", protocols: protocols("a")}, &member{id: "b", protocols: protocols("b")}
	g.add(a)
	if !g.accepts("", consumerProtocolType, b.protocols) || g.accepts("", consumerProtocolType, b.protocols[:10]) {
		t.Error("who shares a protocol is let in, and nobody else")
	}
	g.add(b)
	if p := g.choose(); p != "range" {
		t.Errorf("the vote is for %q", p)
	}
	s := newConsumers()
	for _, m := range []*member{a, b} {
		s.add(&consumer{id: m.id, classic: &classicMetadata{protocols: m.protocols}})
	}
	if !s.share("c", a.protocols) || s.share("c", a.protocols[:10]) || !s.share("b", a.protocols[:10]) {
		t.Error("in a group of the consumer protocol others are let in")
	}
	g.remove(b)
	if p := g.choose(); p != "a0" || len(g.knows) != 50_001 {
		t.Errorf("the one who is left votes for %q, %d are known", p, len(g.knows))
	}
}
