package main

import (
	"strings"
	"testing"

	"tidewater/recovery/offline"
	"tidewater/tiering/manifest"
)

// The losses of many partitions take one line for each topic, unless the flag lists them.
func TestRestoreSumsUpLossesByTopic(t *testing.T) {
	lost := []offline.MissingRecords{{Topic: "small", Span: manifest.Span{End: 2}}}
	for n := range int32(500) {
		lost = append(lost, offline.MissingRecords{Topic: "wide", Partition: n, Span: manifest.Span{Start: 1, End: 3}})
	}
	for _, want := range []struct {
		flag, text string
		lines      int
	}{{"false", "in 500 partitions", 2}, {"true", "wide-499: 2 records", 501}} {
		var out strings.Builder
		c := restoreCommand()
		c.SetErr(&out)
		if err := c.Flags().Set(partitionsFlag, want.flag); err != nil {
			t.Fatal(err)
		}
		printRestoreNotes(c, &offline.RestoreReport{NotUploaded: lost})
		if got := out.String(); strings.Count(got, "\n") != want.lines || !strings.Contains(got, want.text) || !strings.HasPrefix(got, "small-0: 2 records") {
			t.Errorf("with the flag %s:\n%s", want.flag, got)
		}
	}
}
