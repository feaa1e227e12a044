package sim

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// caller sends a client's requests to the transaction and group coordinators.
type caller struct {
	w  *world
	at map[int32]*node // cached coordinators, by the slot of their log
}

func newCaller(w *world) caller { return caller{w: w, at: map[int32]*node{}} }

// ask sends a request to its coordinator and calls then exactly once, with the response and the
// process that sent it. After a timeout both are nil.
func (p *caller) ask(req kmsg.Request, then func(r kmsg.Response, code int16, by *process)) {
	w, slot := p.w, p.w.coordinator(req).slot
	answered := false
	answer := func(r kmsg.Response, code int16, by *process) {
		if !answered {
			answered = true
			then(r, code, by)
		}
	}
	w.add(requestTimeout, event{front: true, run: func() {
		if !answered {
			delete(p.at, slot)
		}
		answer(nil, kerr.RequestTimedOut.Code, nil)
	}})
	proc := p.coordinator(slot)
	if proc == nil {
		return
	}
	w.add(w.millis(0, 5), event{process: proc, front: true, run: func() {
		proc.ask(req, func(r kmsg.Response) {
			if w.rng.IntN(40) == 0 {
				return // the connection breaks and the response is lost
			}
			w.add(w.millis(0, 5), event{front: true, run: func() {
				code := codeOf(r)
				if code == kerr.NotCoordinator.Code {
					delete(p.at, slot)
				}
				answer(r, code, proc)
			}})
		})
	}})
}

func codeOf(r kmsg.Response) int16 {
	switch r := r.(type) {
	case *kmsg.InitProducerIDResponse:
		return r.ErrorCode
	case *kmsg.AddPartitionsToTxnResponse:
		return r.Topics[0].Partitions[0].ErrorCode
	case *kmsg.EndTxnResponse:
		return r.ErrorCode
	case *kmsg.AddOffsetsToTxnResponse:
		return r.ErrorCode
	case *kmsg.ShareGroupHeartbeatResponse:
		return r.ErrorCode
	case *kmsg.TxnOffsetCommitResponse:
		return r.Topics[0].Partitions[0].ErrorCode
	case *kmsg.OffsetFetchResponse:
		if g := &r.Groups[0]; g.ErrorCode != 0 {
			return g.ErrorCode
		}
		return r.Groups[0].Topics[0].Partitions[0].ErrorCode
	}
	panic(fmt.Sprintf("answer %T", r))
}

// coordinator returns the internal partition whose leader handles the request.
func (w *world) coordinator(req kmsg.Request) *model {
	switch req.(type) {
	case *kmsg.OffsetFetchRequest, *kmsg.TxnOffsetCommitRequest, *kmsg.ShareGroupHeartbeatRequest:
		return w.offsets()
	}
	return w.decisions()
}

// coordinator returns the process that the client believes to be the coordinator, or nil if it
// finds none.
func (p *caller) coordinator(slot int32) *process {
	c := p.w.active
	at := p.at[slot]
	if at == nil || at.c != c {
		at = c.bootstrap(slot)
	}
	if at == nil || at.process == nil || !at.process.up {
		delete(p.at, slot)
		return nil
	}
	p.at[slot] = at
	return at.process
}
