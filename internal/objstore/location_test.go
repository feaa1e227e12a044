package objstore_test

import (
	"testing"

	"tidewater/internal/objstore"
	"tidewater/internal/objstore/objstoretest"
)

func TestDirPassesTheSuite(t *testing.T) {
	cfg, err := objstore.Parse("file://" + t.TempDir())
	must(t, err)
	s, err := objstore.Open(cfg)
	must(t, err)
	objstoretest.Run(t, func(*testing.T) objstore.Store { return s })
}

func TestParseReadsADirectory(t *testing.T) {
	if c, err := objstore.Parse("file:///mnt/lake/"); err != nil || c.Dir != "/mnt/lake" || c.String() != "file:///mnt/lake" {
		t.Fatalf("%+v, %v", c, err)
	}
	for _, bad := range []string{"file://mnt/lake", "file:lake", "file:///", "file:///a b", "file:///a%20b", "file:///a?sse=s3"} {
		if _, err := objstore.Parse(bad); err == nil {
			t.Errorf("%q was accepted", bad)
		}
	}
}

// A file that a table names in another spelling must not look like an orphan.
func TestKeyOfKnowsAllSpellings(t *testing.T) {
	for _, tt := range []struct{ root, location, want string }{
		{"s3://lake/p", "s3://lake/p/k", "k"}, {"s3://lake", "s3a://lake/k", "k"}, {"s3://lake", "s3://lakes/k", ""},
		{"s3://lake", "s3://lake/", ""}, {"s3://lake", "/lake/k", ""},
		{"file:///lake", "file:///lake/k", "k"}, {"file:///lake", "file:/lake/k", "k"}, {"file:///lake", "/lake/k", "k"},
		{"file:///lake", "file:///lakes/k", ""}, {"file://", "file:///lake/k", "lake/k"}, {"file://", "file:/lake/k", "lake/k"},
	} {
		if key, ok := objstore.KeyOf(tt.root, tt.location); key != tt.want || ok != (tt.want != "") {
			t.Errorf("%s below %s: %q, %t, want %q", tt.location, tt.root, key, ok, tt.want)
		}
	}
}
