package main

import (
	"io"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

// A profile fills the flags that nothing else has set, and its login does not go to another
// address by accident.
func TestProfilesFillFlags(t *testing.T) {
	t.Setenv(profilesFileEnv, filepath.Join(t.TempDir(), "new", "profiles.yaml"))
	expect := func(line, want string) {
		t.Helper()
		root, got := rootCommand(), ""
		list, _, _ := root.Find([]string{"topic", "list"})
		list.RunE = func(c *cobra.Command, _ []string) error {
			got = flagOr(c, "brokers", "") + " as " + flagOr(c, "user", userEnv)
			return nil
		}
		root.SetArgs(strings.Fields(line))
		root.SetOut(io.Discard)
		if err := root.Execute(); err != nil {
			got = err.Error()
		}
		if got != want && (want == "" || !strings.HasPrefix(got, want+",") && !strings.HasPrefix(got, want+":")) {
			t.Errorf("%s: %q, want %q", line, got, want)
		}
	}
	expect("profile set prod brokers=prod:1 user=alice admin=prod:2", "")
	expect("profile set test brokers=test:1", "")
	expect("topic list", "127.0.0.1:9092 as ")
	expect("profile use prod", "")
	expect("topic list", "prod:1 as alice")
	expect("topic list --user bob", "prod:1 as bob")
	expect("topic list -b other:1", "other:1 as ")
	expect("topic list -b other:1 --profile prod", "other:1 as alice")
	expect("topic list --profile test", "test:1 as ")
	expect("topic list --profile prd", `there is no profile "prd"`)
	expect("profile use prd", `there is no profile "prd"`)
	expect("profile set prod password=secret", `a profile has no key "password"`)
	t.Setenv(userEnv, "carol")
	expect("topic list", "prod:1 as carol")
	expect("profile delete prod", "")
	expect("topic list", "127.0.0.1:9092 as carol")
	t.Setenv(profileEnv, "test")
	expect("topic list", "test:1 as carol")
	t.Setenv(brokersEnv, "shell:1")
	expect("topic list", "shell:1 as carol")
	expect("topic list --profile test", "test:1 as carol")
}

// Once a profile has an address, no command uses the cluster on this machine.
func TestProfileNeverFallsBackToThisMachine(t *testing.T) {
	t.Setenv(profilesFileEnv, filepath.Join(t.TempDir(), "profiles.yaml"))
	refused(t, []string{"topic", "list"}, "correct or unset $"+profilesFileEnv)
	must(t, "", "profile", "set", "kafka", "brokers=127.0.0.1:1")
	must(t, "", "profile", "set", "http", "registry=127.0.0.1:2")
	for _, line := range []string{"topic delete t", "topic unmount t", "table expire t", "table list", "cluster status", "replica promote"} {
		refused(t, strings.Fields(line+" --profile kafka"), "no broker answers at 127.0.0.1:1")
		refused(t, strings.Fields(line+" --profile http"), "needs the cluster's Kafka address")
	}
	refused(t, strings.Fields("schema list --profile http -b 127.0.0.1:3"), "no broker answers at 127.0.0.1:3")
}

func TestProfileSecretsStayWithTheirUserAndAddress(t *testing.T) {
	t.Setenv(profilesFileEnv, filepath.Join(t.TempDir(), "profiles.yaml"))
	must(t, "", "profile", "set", "prod", "brokers=prod:1", "user=admin", "password-file=/password", "token-file=/token")
	t.Setenv(profileEnv, "prod")
	refused(t, strings.Fields("topic list -b 127.0.0.1:1"), "add --profile prod")
	for _, row := range []struct{ user, flags, want string }{
		{"", "", "/password/token"},
		{"admin", "", "/password/token"},
		{"app", "", ""},
		{"", "--user app", ""},
		{"", "-b other:1", ""},
		{"", "--admin other:1", ""},
		{"", "-b other:1 --profile prod", "/password/token"},
	} {
		t.Setenv(userEnv, row.user)
		root := rootCommand()
		status, _, _ := root.Find([]string{"cluster", "status"})
		status.RunE = func(*cobra.Command, []string) error { return nil }
		root.SetArgs(strings.Fields("cluster status " + row.flags))
		err := root.Execute()
		if got := flagOr(status, "password-file", "") + flagOr(status, "token-file", ""); err != nil || got != row.want {
			t.Errorf("%+v: got %q, %v", row, got, err)
		}
	}
}
