package trial

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"tidewater/schema"
	"tidewater/schema/language"
)

func TestMain(m *testing.M) {
	Main()
	os.Exit(m.Run())
}

func newRunner(t *testing.T) *Runner {
	r := New()
	r.idleFor = time.Hour
	t.Cleanup(func() {
		for _, p := range r.idle {
			p.kill()
		}
	})
	return r
}

// wide returns the trial of a schema with n fields.
func wide(l language.Name, n int) schema.Trial {
	form := map[language.Name]struct{ whole, field, separator string }{
		language.Avro:     {`{"type":"record","name":"R","fields":[%s]}`, `{"name":"f%d","type":["null","string"],"default":null}`, ","},
		language.JSON:     {`{"type":"object","properties":{%s}}`, `"f%d":{"type":"string"}`, ","},
		language.Protobuf: {`syntax = "proto3"; message R {%s}`, `string f%[1]d = %[1]d;`, "\n"},
	}[l]
	var fields []string
	for i := range n {
		fields = append(fields, fmt.Sprintf(form.field, i+1))
	}
	return schema.Trial{Sources: schema.Sources{Language: l, Text: fmt.Sprintf(form.whole, strings.Join(fields, form.separator))}}
}

func mustPass(t *testing.T, r *Runner, trial schema.Trial) {
	t.Helper()
	if err := r.Try(t.Context(), trial); err != nil {
		t.Fatal(err)
	}
}

func mustRefuse(t *testing.T, r *Runner, trial schema.Trial, want string) {
	t.Helper()
	if err := r.Try(t.Context(), trial); !errors.As(err, new(*schema.Error)) || !strings.Contains(err.Error(), want) {
		t.Fatalf("got %v, want a refusal with %q", err, want)
	}
}

func TestOneChildAnswersManyTrials(t *testing.T) {
	r := newRunner(t)
	mustRefuse(t, r, schema.Trial{Sources: schema.Sources{Language: language.Avro, Text: "{"}}, "Invalid schema of type AVRO")
	first := r.idle[0]
	for l := range schema.Languages() {
		trial := wide(l, 2000)
		mustPass(t, r, trial)
		mustPass(t, r, schema.Trial{Sources: trial.Sources, Earlier: &trial.Sources, Level: "FULL"})
	}
	if len(r.idle) != 1 || r.idle[0] != first {
		t.Error("another child has started")
	}
}

func TestSchemaAboveALimitIsRefused(t *testing.T) {
	r, trial := newRunner(t), wide(language.Avro, 5000)
	usual := r.limits
	for want, low := range map[string]limits{"of CPU time": {0, memoryBytesMax}, "of memory": {cpuTimeMax, 0}} {
		r.limits = low
		mustRefuse(t, r, trial, want)
	}
	r.limits = usual
	mustPass(t, r, trial)
}

func TestIdleChildEndsAndRepeatsNeedNone(t *testing.T) {
	r := newRunner(t)
	r.idleFor = 0
	mustPass(t, r, wide(language.Avro, 1))
	first := r.idle[0]
	<-first.ended
	if mustPass(t, r, wide(language.Avro, 1)); r.idle[0] != first {
		t.Error("a repeat has started a child")
	}
	mustPass(t, r, wide(language.Avro, 2))
}

func TestEndedRequestEndsItsChildWithoutAVerdict(t *testing.T) {
	r := newRunner(t)
	mustPass(t, r, wide(language.Avro, 1))
	child := r.idle[0]
	ctx, stop := context.WithCancel(t.Context())
	stop()
	if err := r.run(ctx, wide(language.Avro, 2)); !errors.Is(err, context.Canceled) || !child.hasEnded() {
		t.Errorf("got %v; the child has ended: %v", err, child.hasEnded())
	}
}
