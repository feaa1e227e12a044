package sql

import (
	"strings"
	"testing"
)

// A search for the end of each of these comments took a third of a second.
func TestUnclosedCommentIsRejectedAtItsStart(t *testing.T) {
	if _, err := Parse(strings.Repeat("/* ", 1300)); err == nil || !strings.Contains(err.Error(), "End this comment") {
		t.Errorf("got %v", err)
	}
	if _, err := Parse("select '/*', 4 / 2 /* closed */ from t -- /*"); err != nil {
		t.Error(err)
	}
}
