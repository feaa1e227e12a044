// Package trial runs a transform's code on some records, and writes nothing: no record, no position
// and no schema. A broker does that with records of a topic, and the command with those of a file.
package trial

import (
	"context"
	"errors"

	"tidewater/transform/api"
	"tidewater/transform/guest"
	"tidewater/transform/schemas"
)

// Trial is running code. It has one caller at a time.
type Trial struct {
	guest   *guest.Guest
	outputs []string
	printed []string // since the last record
}

// Start starts the code in a child process. read reaches the schema registry. Start sets the
// registry and the log of host. The caller must call Close.
func Start(ctx context.Context, p *guest.Program, read schemas.RequestFunc, host guest.Host) (_ *Trial, err error) {
	t := &Trial{outputs: p.Outputs}
	host.Registry = &schemas.Registry{Read: read}
	host.Log = func(_ bool, line string) { t.printed = append(t.printed, line) } // the guest limits the lines
	t.guest, err = guest.Start(ctx, p, host)
	return t, err
}

// Run runs the code on a record. The error is never the code's fault.
func (t *Trial) Run(ctx context.Context, r api.Record) (api.TrialResult, error) {
	in := guest.Record{Key: r.Key, Value: r.Value, Headers: r.Headers, Offset: r.Offset, Timestamp: r.TimestampMs}
	outputs, _, err := t.guest.Run(ctx, r.Partition, []guest.Record{in}, nil)
	tried := api.TrialResult{Input: r, Printed: t.printed}
	t.printed = nil
	if failure := (*guest.Failure)(nil); errors.As(err, &failure) {
		tried.Failure, err = failure.Reason, nil
	}
	for _, o := range outputs {
		out := r
		out.Topic, out.Key, out.Value, out.Headers = t.outputs[o.Topic], o.Key, o.Value, o.Headers
		tried.Outputs = append(tried.Outputs, out)
	}
	return tried, err
}

// Close ends the child process.
func (t *Trial) Close() { t.guest.Close() }
