package policies

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"tidewater/policy"
)

func TestMasksThatMissTheirPurposeAreProblems(t *testing.T) {
	now := time.Unix(1e9, 0)
	for report, want := range map[policy.MaskReport]string{
		{Values: unmatchedValuesLeast - 1}:         "[]",
		{Values: unmatchedValuesLeast, Matches: 1}: "[]",
		{Values: unmatchedValuesLeast}:             `topic t masks "card", but no value`,
		{InKey: now.Add(-time.Minute)}:             "its keys have the original",
		{InKey: now.Add(-inKeyFor)}:                "[]",
	} {
		report.Path = "card"
		if got := fmt.Sprint(maskProblems("t", []policy.MaskReport{report}, now)); !strings.Contains(got, want) {
			t.Errorf("%+v: got %s, want %s", report, got, want)
		}
	}
}
