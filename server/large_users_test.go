package server

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"tidewater/broker/admin"
	"tidewater/internal/record"
)

// One disk of three is nearly full. A user with many small partitions is refused in all of them,
// although no leader alone has accepted too much. A small user goes on.
func TestLargeUserStopsBeforeTheDiskIsFull(t *testing.T) {
	t.Parallel()
	users := filepath.Join(t.TempDir(), "users")
	if err := os.WriteFile(users, []byte("eve:long secret\nbob:long secret\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	cfgs := threeOf(t, testConfig)
	for i := range cfgs {
		cfgs[i].KafkaSecurity, cfgs[i].SASLUsersFile = "SASL_PLAINTEXT", users
	}
	newSigner(t).between(cfgs)
	free := small(&cfgs[0], 64<<20)
	ns := openNodes(t, cfgs)
	as := func(user string) *nodes {
		out := &nodes{t: t}
		for _, n := range ns.all {
			one := &node{t: t, Broker: n.Broker}
			one.client, one.admin = openClient(t, n.KafkaAddr(), kgo.SASL(scram.Auth{User: user, Pass: "long secret"}.AsSha512Mechanism()))
			until(t, user+" logs in", func() error { return one.client.Ping(t.Context()) })
			out.all = append(out.all, one)
		}
		return out
	}
	const partitions = 9
	eve, bob := as("eve"), as("bob")
	id := eve.topic(1, "t", partitions, nil)
	// answers waits until each partition gives a user the wanted answer.
	answers := func(user *nodes, bytes int, want error) {
		t.Helper()
		batch := batchOf(t, nil, make([]byte, bytes))
		for p := range int32(partitions) {
			until(t, fmt.Sprint("partition ", p, " answers ", want), func() error {
				leader, _ := ns.all[1].partitions.Leader(record.PartitionID{Topic: id, Partition: p})
				got, err := user.all[max(leader-1, 0)].tryProduce("t", p, batch)
				explained := want == nil || got.ErrorMessage != nil && strings.Contains(*got.ErrorMessage, "User:eve")
				return errors.Join(err, unless(errors.Is(code(got.ErrorCode), want) && explained, fmt.Sprint(code(got.ErrorCode))))
			})
		}
	}
	answers(eve, 700<<10, nil)
	answers(bob, 10, nil)
	free.Store(4) // the limit is 4 MiB
	answers(eve, 10, kerr.KafkaStorageError)
	answers(bob, 10, nil)
	for _, n := range ns.all {
		until(t, "each broker limits offsets and metadata", func() error { return unless(n.dataDirs.NearlyFull(0), "no limit") })
		for p := range int32(partitions) {
			at := record.PartitionID{Topic: id, Partition: p}
			if h, err := n.partitions.Get(at); err != nil || !h.Leadership().Leading {
				continue
			}
			if n.partitions.AdmitMarker("User:eve", at) || !n.partitions.AdmitMarker("User:bob", at) {
				t.Errorf("partition %d must admit only the markers of the small user", p)
			}
		}
	}
	var causes []string
	for _, p := range ns.all[0].problemsOfKind(admin.ProblemDisk) {
		causes = append(causes, p.Cause)
	}
	if text := fmt.Sprint(causes); !strings.Contains(text, "User:eve") || strings.Contains(text, "User:bob") {
		t.Errorf("the problems are %s", text)
	}
	if delay := ns.all[0].dataDirs.ProduceDelay("User:eve", record.PartitionID{Topic: id}, 1<<30); delay != 0 {
		t.Errorf("refused records slow the producers by %v", delay)
	}
	free.Store(100)
	answers(eve, 10, nil)
}
