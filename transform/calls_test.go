package transform

import (
	"strings"
	"testing"
	"time"

	"tidewater/transform/api"
)

func TestCallIsCountedBeforeItIsDecoded(t *testing.T) {
	var r api.Request
	err := decodeCall([]byte(`{"deployment":{"outputs":[`+strings.Repeat(`"",`, valuesMax+1)+`""]}}`), &r)
	if err == nil || r.Deployment != nil {
		t.Errorf("the call was decoded: %v", err)
	}
}

func TestMissingFilterIsAProblem(t *testing.T) {
	s := NewService()
	s.noteUnsealed("refused")
	if all := s.problems(time.Now()); len(all) != 1 || !strings.Contains(all[0].Cause, "refused") {
		t.Errorf("the problems are %v", all)
	}
}

func TestNoMemoryTurnsTransformsOff(t *testing.T) {
	if _, err := newSlots(0).acquire(t.Context(), waiter{}, 1); err == nil || !strings.Contains(err.Error(), "turned off") {
		t.Errorf("got %v", err)
	}
}
