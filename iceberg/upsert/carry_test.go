package upsert

import (
	"testing"

	ice "github.com/apache/iceberg-go"
)

func TestPlanKeepsNoValuesAfterCarry(t *testing.T) {
	p := &Plan{carries: []*partialRow{{}}}
	if _, _, err := new(Table).Carry(t.Context(), Snapshot{}, p, nil, ice.NewSchema(0), true, nil); err != nil || p.carries != nil {
		t.Errorf("the plan keeps %d rows: %v", len(p.carries), err)
	}
}
