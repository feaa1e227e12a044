package server

import (
	"os"
	"strings"
	"testing"
	"time"
)

// A certificate, or the authority that signed it, is a problem from 30 days before its end on,
// until it is renewed; files that do not fit together are one at once.
func TestCertificatesThatEndSoonAreProblems(t *testing.T) {
	s := newSigner(t)
	now := time.Now()
	long := leaf(2, "broker")
	long.NotAfter = now.Add(40 * 24 * time.Hour)
	s.issue("broker", long)
	cfg := testConfig(t.TempDir())
	cfg.AdminCert, cfg.AdminKey = s.path("broker.pem"), s.path("broker.key")
	b := &Broker{cfg: cfg}
	var err error
	if b.certificates, err = cfg.WatchCertificates(); err != nil || len(b.certificates) != 1 {
		t.Fatal(b.certificates, err)
	}
	for days, want := range map[int]string{0: "", 9: "", 11: "in 28 days", 41: "expired on"} {
		got := b.certificates.Problems(now.Add(time.Duration(days)*24*time.Hour + time.Hour))
		if want == "" && len(got) > 0 ||
			want != "" && (len(got) != 1 || !strings.Contains(got[0].Cause, want) || !strings.Contains(got[0].Cause, "admin-cert")) {
			t.Errorf("after %d days: %+v, want %q", days, got, want)
		}
	}
	// Between brokers the authority counts: this one lasts an hour.
	cfg.AdminCert, cfg.AdminKey, cfg.RPCCert, cfg.RPCKey, cfg.RPCCA = "", "", s.path("broker.pem"), s.path("broker.key"), s.path("ca.pem")
	if b.certificates, err = cfg.WatchCertificates(); err != nil {
		t.Fatal(err)
	}
	if got := b.certificates.Problems(now); len(got) != 1 || !strings.Contains(got[0].Cause, "rpc-cert") {
		t.Errorf("the authority ends soon: %+v", got)
	}
	// A key that does not fit.
	if err := os.WriteFile(s.path("broker.key"), []byte("not a key"), 0o600); err != nil {
		t.Fatal(err)
	}
	until(t, "the changed files are reported", func() error {
		if got := b.certificates.Problems(now); len(got) != 1 || !strings.Contains(got[0].Cause, "keeps the old certificate") {
			return os.ErrNotExist
		}
		return nil
	})
}
