package kafka

import (
	"bytes"
	"context"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Envelope (key 58): v0. In Kafka it carries a client's request from a broker to the controller.
// Here it carries the calls of `tidewater transform` and `tidewater link` (packages transform/api
// and link/api), so that they have the addresses and logins of all other commands.
//
// Behaviour decided:
//   - The principal and the address in the request are ignored. A call is that of the connection's
//     client.
//   - Config.Transforms and Config.Links check the ACLs, and record the audit events.
//   - A broker that runs neither answers INVALID_REQUEST.
//   - So does each broker for a call that would take far more than envelopeMemory.
func envelope(ctx context.Context, r *request, m *kmsg.EnvelopeRequest) kmsg.Response {
	resp := m.ResponseKind().(*kmsg.EnvelopeResponse)
	answer := r.from.s.cfg.Transforms
	if bytes.HasPrefix(m.RequestData, []byte(`{"link_verb":`)) {
		answer = r.from.s.cfg.Links
	}
	if answer != nil && !expands(m.RequestData) {
		resp.ResponseData = answer(ctx, r.who, actorOf(r), m.RequestData)
	} else {
		resp.ErrorCode, r.failed = kerr.InvalidRequest.Code, true
	}
	return resp
}

// envelopeMemory returns about the memory of a decoded call. Its texts are copied twice, and each
// of its values follows a comma.
func envelopeMemory(body []byte) int {
	return 3*len(body) + 4*namedBytes*bytes.Count(body, []byte(","))
}

// envelopesPerClient limits a user's calls that run or keep their answers, which can have 5 MB.
const envelopesPerClient = 16

// fieldNameBytesMax limits the name of a field in a call.
const fieldNameBytesMax = 4 << 10

// expands reports whether encoding/json would make a text of a call much longer. It replaces each
// byte that is not UTF-8 with three, and its errors quote the whole name of an unknown field.
func expands(call []byte) bool {
	lastString := 0 // its length
	for at := 0; at < len(call); at++ {
		switch call[at] {
		case '"':
			start := at
			for at++; at < len(call) && call[at] != '"'; at++ {
				if call[at] == '\\' {
					at++
				}
			}
			lastString = at - start - 1
		case ':':
			if lastString > fieldNameBytesMax {
				return true
			}
		}
	}
	return !utf8.Valid(call)
}
