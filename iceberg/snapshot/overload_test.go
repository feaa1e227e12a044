package snapshot

import (
	"fmt"
	"testing"

	"tidewater/internal/limit/turns"
)

// After a fault of a table, a copy may leave the file out.
func TestOverloadIsNoFaultOfATable(t *testing.T) {
	if err := fmt.Errorf("read: %w", turns.ErrOverloaded); !Passing(t.Context(), err) || !Outage(t.Context(), err) || !Unreachable(err) {
		t.Error("an overload counts as a fault")
	}
}
