package schema

import (
	"context"
	"errors"
	"strings"
	"testing"

	"tidewater/internal/limit/memory"
)

func TestOnlyTextsThatAreNotStoredAreTried(t *testing.T) {
	w := newWorld(t)
	w.ask("POST /subjects/s/versions "+given(one, ""), `200 {"id":1}`)
	w.open()
	w.api.cfg.Try = func(_ context.Context, trial Trial) error { return trial.Exceeds("the limit") }
	for _, path := range []string{"/subjects/s/versions", "/subjects/s", "/compatibility/subjects/s/versions/latest"} {
		w.ask("POST "+path+" "+given(two, ""), `422 {"error_code":42201,"message":"Reading the schema…`)
	}
	w.ask("POST /compatibility/subjects/s/versions/latest "+given(one, ""), `422 {"error_code":42201,"message":"Comparing the schema…`)
	w.ask("POST /subjects/s "+given(one, ""), `200 {…`)
	w.ask("POST /subjects/s/versions "+given(one, ""), `200 {"id":1}`)
	w.ask("POST /subjects/t/versions "+given(one, ""), `200 {"id":1}`)
	w.ask("GET /schemas/ids/1?format=serialized", `200 {…`)
}

func TestTheFormToBeStoredIsTried(t *testing.T) {
	w := newWorld(t)
	w.api.cfg.Try = func(_ context.Context, trial Trial) error {
		if trial.Text == one {
			return errors.New("no process")
		}
		return nil
	}
	w.ask("POST /subjects/s/versions "+given(one+" ", ""), `500 {"error_code":50001,…`)
}

func TestReferenceThatIsReplacedDuringATrialIsTried(t *testing.T) {
	w := newWorld(t)
	w.ask("POST /subjects/r/versions "+given(one, ""), `200 {"id":1}`)
	trials := 0
	w.api.cfg.Try = func(_ context.Context, trial Trial) error {
		if len(trial.References) == 0 {
			return nil
		}
		if trial.References[0].Text != one {
			return trial.Exceeds("the limit")
		}
		if trials++; trials == 2 { // of the form to be stored
			w.ask("DELETE /subjects/r", `200 [1]`)
			w.ask("DELETE /subjects/r?permanent=true", `200 [1]`)
			w.ask("POST /subjects/r/versions "+given(two, ""), `200 {"id":2}`)
		}
		return nil
	}
	user := given(`{"type":"array","items":"R"}`, `,"references":[{"name":"R","subject":"r","version":1}]`)
	w.ask("POST /subjects/u/versions "+user, `422 {"error_code":42201,"message":"Reading the schema…`)
}

func TestLargeSchemaNeedsFreeMemory(t *testing.T) {
	w := newWorld(t)
	large := given(`{"type":"record","name":"r","fields":[],"doc":"`+strings.Repeat("d", 300<<10)+`"}`, "")
	w.ask("POST /subjects/large/versions "+large, `200 {"id":1}`)
	w.api.cfg.Memory = memory.New(memory.CoveredMin, nil)
	w.api.cfg.Memory.Measure(func() int64 { return memory.CoveredMin }, func() {})
	w.ask("POST /compatibility/subjects/large/versions/latest "+large, `500 {"error_code":50001,…`)
	w.ask("POST /subjects/s/versions "+given(one, ""), `200 {"id":2}`)
	if a := w.api.encode(t.Context(), strings.Repeat("x", 2*largeAnswerBytes), nil); a.Status != 500 {
		t.Errorf("a large answer has status %d", a.Status)
	}
}
