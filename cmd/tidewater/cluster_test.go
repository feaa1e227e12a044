package main

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"tidewater/broker/admin"
)

// Shows, on real brokers, what an operator does with a cluster: look, take a
// broker into maintenance and back, add one, have the load come to it, and take
// it out again; and that what cannot be done is refused with what to do.
func TestClusterIsOperated(t *testing.T) {
	t.Parallel()
	bs := newBrokers(t, 4, 3)
	for i := range bs.keys {
		bs.keys[i]["balance-after"] = "1s" // otherwise the fourth broker gets its part after a minute
	}
	bs.start(0, 1, 2)
	must(t, "", "topic", "create", "t", "-p", "8", "-r", "3", bs.kafka(0))
	bs.fill("t", 0, 100, 0, 1, 2)
	bs.whole(1, 3)

	until(t, "another broker has the same status", func() error { // leaders may still move
		out := must(t, "", "cluster", "status", bs.admin(2))
		for _, want := range []string{"Controller  broker", "8 in 1 topic; 0 under-replicated, 0 leaderless", "active"} {
			if !strings.Contains(out, want) {
				return fmt.Errorf("status does not say %q:\n%s", want, out)
			}
		}
		return nil
	})
	until(t, "8 partitions are ok", func() error { // one whose lead moves has none for a moment
		if out := must(t, "", "partition", "list", "t", bs.admin(0)); strings.Count(out, "ok") != 8 {
			return errors.New(out)
		}
		return nil
	})

	until(t, "a restart is safe", func() error { _, _, err := cli(t, "", "cluster", "check", "--ids-below", "4", bs.admin(0)); return err })
	refused(t, []string{"cluster", "check", "--ids-below", "3", "--hint", "call Ada", bs.admin(0)}, "cluster decommission 3", "call Ada")

	// Maintenance takes the lead away, and its end gives it back.
	must(t, "", "cluster", "maintenance", "on", "2", bs.admin(0))
	refused(t, []string{"cluster", "maintenance", "on", "3", bs.admin(0)}, "8 partitions would lose their majority without broker 3",
		"in maintenance", "[2]", "--force")
	refused(t, []string{"cluster", "check", bs.admin(0)}, "broker 2 is in the state maintenance")
	if s, err := bs.status(0); err != nil || s.Brokers[1].Led != 0 || s.Brokers[1].State != "maintenance" {
		t.Errorf("after maintenance on: %+v, %v", s.Brokers, err)
	}
	if out := must(t, "", "cluster", "maintenance", "off", "2", bs.admin(1)); !strings.Contains(out, "active  8") {
		t.Errorf("maintenance off does not say how the broker is:\n%s", out)
	}
	until(t, "it leads again", func() error {
		if s, err := bs.status(0); err != nil || s.Brokers[1].Led == 0 {
			return fmt.Errorf("%+v, %w", s.Brokers, err)
		}
		return nil
	})

	// What nobody else has a replica of stays, and keeps nobody waiting.
	must(t, "", "topic", "create", "alone", "-p", "3", "-r", "1", bs.kafka(0))
	if _, bad, err := cli(t, "", "cluster", "maintenance", "on", "2", bs.admin(0)); err != nil ||
		!strings.Contains(bad, "no other broker can lead these partitions") {
		t.Errorf("maintenance of a broker with a replica of its own: %v\n%s", err, bad)
	}
	must(t, "", "cluster", "maintenance", "off", "2", bs.admin(0))
	must(t, "", "topic", "delete", "alone", bs.kafka(0))

	refused(t, []string{"cluster", "maintenance", "on", "9", bs.admin(0)}, "unknown broker", "9", "[1 2 3]")
	refused(t, []string{"cluster", "decommission", "3", bs.admin(0)}, "topic t has 3 replicas", "2 brokers would be left", "add a broker first")
	refused(t, []string{"partition", "list", "nosuch", bs.admin(0)}, "unknown topic", "nosuch")
	refused(t, []string{"partition", "replicas", "5", "t", bs.admin(0)}, "5 replicas", "3 brokers")
	refused(t, []string{"cluster", "status", "--admin=127.0.0.1:1"}, "no broker answers", "--admin")
	refused(t, []string{"cluster", "status", "--admin=" + bs.keys[0]["kafka-addr"].(string)}, "no broker answers")

	// A fourth comes, gets its part, and goes.
	bs.start(3)
	until(t, "the new broker gets its part", func() error {
		s, err := bs.status(0)
		if err != nil || len(s.Brokers) != 4 || !s.Balance.Even || s.Brokers[3].Replicas < 5 {
			return fmt.Errorf("%+v, %w", s, err)
		}
		return nil
	})
	must(t, "", "cluster", "decommission", "4", bs.admin(0))
	select {
	case <-bs.all[3].Ended():
		if log := bs.all[3].Output(); bs.all[3].Err() == nil || !strings.Contains(log, "taken out of the cluster") && !strings.Contains(log, "unregistered") {
			t.Errorf("the broker that was taken out ended with %v:\n%s", bs.all[3].Err(), log)
		}
	case <-time.After(patience):
		t.Error("the broker that was taken out goes on")
	}
	bs.whole(0, 3)
	bs.holds("t", 100, 0, 1, 2)

	// A broker that is down is told, with what to do.
	bs.all[2].end(9)
	until(t, "the loss is told", func() error {
		_, bad, err := cli(t, "", "cluster", "status", bs.admin(2, 0))
		if err != nil || !strings.Contains(bad, "8 partitions are under-replicated: broker 3 does not answer") {
			return errors.Join(err, errors.New(bad))
		}
		return nil
	})
	refused(t, []string{"cluster", "maintenance", "on", "2", bs.admin(0)}, "the controller and 8 partitions would lose their majority without broker 2",
		"down", "[3]", "--force")
	refused(t, []string{"cluster", "check", bs.admin(0)}, "broker 3 is offline", "8 partitions are under-replicated")
	must(t, "", "cluster", "maintenance", "on", "2", "--force", bs.admin(0))
	if out := must(t, "", "partition", "list", "--under-replicated", bs.admin(0), "-o", "json"); strings.Count(out, `"missing":[3]`) != 8 {
		t.Errorf("not 8 partitions are listed:\n%s", out)
	}
}

// Shows that typing errors of an operator are refused before a broker is asked, with how it
// is written.
func TestOperatorsTypingErrors(t *testing.T) {
	refused(t, []string{"cluster", "maintenance", "2", "on"}, `"2": want on or off, then the broker`)
	refused(t, []string{"partition", "replicas", "3x", "orders"}, `COUNT "3x": want a number above 0`)
	refused(t, []string{"cluster", "status", "--admin", "localhost"}, `"localhost": want host:port`)
}

// Shows that partitions without a majority are told once, and that nobody is told to wait
// for replicas that cannot be made, nor to start brokers that run.
func TestAdviceOnALostMajority(t *testing.T) {
	s := admin.ClusterStatus{Controller: -1, Brokers: []admin.BrokerStatus{{ID: 1, Up: true}, {ID: 2}, {ID: 3}},
		Partitions: 4, UnderReplicated: 4, Leaderless: 4, Lost: 4}
	got := advice(&s)
	if len(got) != 2 || !strings.Contains(got[0], "no controller") || !strings.Contains(got[1], "restart brokers 2 and 3") {
		t.Errorf("%q", got)
	}
	s = admin.ClusterStatus{Brokers: []admin.BrokerStatus{{ID: 1, Up: true}, {ID: 2, Up: true}}, Partitions: 4, UnderReplicated: 4, Leaderless: 4, Lost: 4}
	if got := advice(&s); len(got) != 1 || strings.Contains(got[0], "start") || !strings.Contains(got[0], "unsafe-recover") {
		t.Errorf("with new disks: %q", got)
	}
}

func TestStatusNamesTopicsThatARestoreWouldLose(t *testing.T) {
	t.Parallel()
	bs := newBrokers(t, 1, 1)
	bs.withBucket("bucket", ".9")
	bs.start(0)
	must(t, "", "topic", "create", "safe", bs.kafka())
	must(t, "", "topic", "create", "local", "--tiered=false", bs.kafka())
	refused(t, []string{"topic", "alter", "safe", "--tiered=false", bs.kafka()}, "remote.log.delete.on.disable=true")
	refused(t, []string{"topic", "alter", "safe", "--table=false", bs.kafka()}, "does not end a table")
	must(t, "", "topic", "create", "frozen", "--tiered", "-c", "remote.log.copy.disable=true", bs.kafka())
	if out := must(t, "", "cluster", "status", bs.admin()); !strings.Contains(out, "would lose records of 2 topics: frozen, local\n") {
		t.Error(out)
	}
}
