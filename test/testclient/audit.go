package testclient

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/broker/auditlog"
	"tidewater/broker/cluster"
)

// AuditEvents reads the audit log, and returns each event as one line, without repeated writes.
func AuditEvents(t *testing.T, client *kgo.Client) (lines []string) {
	t.Helper()
	var values []string
	Until(t, "read the audit log", func() (err error) {
		values, err = ReadLog(t.Context(), client, cluster.AuditLogTopic, 0, 0)
		return err
	})
	seen := map[string]bool{}
	for _, v := range values {
		e, err := auditlog.Decode([]byte(v))
		if err != nil || !e.Address.IsLoopback() || e.Time.IsZero() || strings.Contains(v, "SECRET") {
			t.Errorf("event %s: %v", v, err)
		}
		if !seen[e.ID] {
			lines = append(lines, fmt.Sprint(e.Principal, " ", e.Interface, " ", e.Action, " ", e.Resource, " ", e.Outcome, " ", e.Summary()))
		}
		seen[e.ID] = true
	}
	return lines
}

// WantEvents fails unless exactly one line begins with each of the texts.
func WantEvents(t *testing.T, lines []string, want ...string) {
	t.Helper()
	for _, text := range want {
		found := slices.DeleteFunc(slices.Clone(lines), func(line string) bool { return !strings.HasPrefix(line, text) })
		if len(found) != 1 {
			t.Fatalf("%d events begin with %q, in:\n%s", len(found), text, strings.Join(lines, "\n"))
		}
	}
}

// AwaitEvents is wantEvents for events that may still be in a broker's queue. It returns all lines.
func AwaitEvents(t *testing.T, client *kgo.Client, want ...string) []string {
	t.Helper()
	Until(t, "the events", func() error {
		text := strings.Join(AuditEvents(t, client), "\n")
		if i := slices.IndexFunc(want, func(event string) bool { return !strings.Contains(text, event) }); i >= 0 {
			return fmt.Errorf("no %q in:\n%s", want[i], text)
		}
		return nil
	})
	lines := AuditEvents(t, client)
	WantEvents(t, lines, want...)
	return lines
}
