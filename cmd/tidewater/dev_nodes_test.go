package main

import (
	"testing"

	"tidewater/server"
)

// Nodes of a development cluster get certificates for each other when clients have to log in, and
// none otherwise.
func TestSecuredNodesHaveCertificates(t *testing.T) {
	for security, want := range map[string]bool{"PLAINTEXT": false, "SASL_PLAINTEXT": true} {
		cfg := server.Default()
		cfg.KafkaSecurity = security
		all, err := planNodes(cfg, 3)
		if err != nil {
			t.Fatal(err)
		}
		if err := certify(t.TempDir(), all); err != nil {
			t.Fatal(err)
		}
		for i := range all {
			if got := all[i].RPCCert != ""; got != want {
				t.Errorf("%s: node %d has a certificate: %v", security, i+1, got)
			}
			if err := all[i].Validate(); err != nil {
				t.Errorf("%s: node %d: %v", security, i+1, err)
			}
		}
	}
}
