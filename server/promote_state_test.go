package server

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"testing"
	"time"

	"tidewater/broker/cluster"
	"tidewater/security/auth"
	"tidewater/test/testclient"
)

// Three brokers change the metadata all the time while a replica is promoted. Shows that the
// promoted cluster has every change that one of them confirmed, and that they refuse later ones.
func TestPromoteKeepsEveryConfirmedChange(t *testing.T) {
	w := newWorld(t)
	ns := openNodes(t, threeOf(t, w.configIn))
	ids := make([]string, len(ns.all))
	for i := range ids {
		ids[i] = fmt.Sprint("t", i)
		ns.topic(0, ids[i], 1, tiered())
	}
	ns.all[0].untilMetadataHas(ids[len(ids)-1])
	replica := openNode(t, w.replicaConfig())
	confirmed, refusals := make([]int, len(ids)), make([]error, len(ids))
	ctx, stop := context.WithTimeout(t.Context(), patience)
	defer stop()
	var changing sync.WaitGroup
	for i, n := range ns.all {
		id := ns.all[0].controller.View().TopicByName(ids[i]).ID
		changing.Go(func() {
			for k := 100_000; !errors.Is(refusals[i], cluster.ErrPolicy) && ctx.Err() == nil; k++ {
				change := []cluster.ConfigOp{{Name: "max.message.bytes", Value: fmt.Sprint(k)}}
				if refusals[i] = n.controller.AlterTopicConfigs(ctx, id, change, false); refusals[i] == nil {
					confirmed[i] = k
				}
			}
		})
	}
	promoted, report := replica.promote(patient())
	changing.Wait()
	for i, name := range ids {
		wantRefusal(t, refusals[i], "being promoted")
		has := 0
		_, _ = fmt.Sscan(promoted.controller.View().TopicByName(name).Configs["max.message.bytes"], &has) // 0 if it is not set
		if has < confirmed[i] || !report.Complete {
			t.Errorf("broker %d confirmed change %d, the promoted cluster has %d; report %+v", i+1, confirmed[i], has, report)
		}
	}
	source := ns.all[0].controller
	_, err := source.CreateTopic(t.Context(), cluster.TopicSpec{Name: "late", Partitions: 1, ReplicationFactor: 1}, false)
	wantRefusal(t, err, "being promoted")
	acl := auth.ACL{Resource: auth.Topic, Pattern: auth.Literal, Name: "t0", Principal: "User:her", Host: "*", Operation: auth.Read, Permission: auth.Deny}
	wantRefusal(t, source.AlterACLs(t.Context(), nil, []auth.ACL{acl}), "being promoted")
	wantRefusal(t, source.AlterCredentials(t.Context(), nil, nil), "being promoted")
}

// Shows that a promote brings over a schema and the state of a share group that the source had not
// uploaded: ids stay, new ones are new, and accepted records are not delivered again.
func TestPromoteContinuesSchemasAndShareGroups(t *testing.T) {
	w := newWorld(t)
	cfg := w.config()
	cfg.RegistryAddr, cfg.TailEvery = "127.0.0.1:0", time.Hour
	source := openNode(t, cfg)
	source.topic("jobs", 1, map[string]string{"remote.storage.enable": "true"})
	source.untilMetadataHas("jobs")
	cfg = w.replicaConfig()
	cfg.RegistryAddr = "127.0.0.1:0"
	replica := openNode(t, cfg)
	a := &testclient.API{T: t, Client: http.DefaultClient}
	a.Want("http://"+source.RegistryAddr()+"/subjects/s/versions", testclient.IntSchema, `200 {"id":1}`)
	until(t, "the group begins with the oldest records", func() error { return beginShares(t.Context(), source.client, 1) })
	l := &ledger{given: map[string]int{}, through: map[string]bool{}, unsure: map[string]bool{}}
	work := func(n *node, upTo int) {
		ctx, stop := context.WithCancel(t.Context())
		var working sync.WaitGroup
		defer working.Wait()
		defer stop()
		working.Go(func() { l.work(ctx, t, []string{n.KafkaAddr()}, "worker") })
		until(t, "the records are accepted", func() error { return l.lacks(upTo) })
	}
	source.fill("jobs", 0, 0, 10)
	work(source, 10)
	source.fill("jobs", 0, 10, 15)

	n, _ := replica.promote(patient())
	n.fill("jobs", 0, 15, 20)
	work(n, 20)
	if len(l.again) > 0 {
		t.Errorf("accepted records were delivered again: %q", l.again)
	}
	at := "http://" + n.RegistryAddr()
	a.Want(at+"/schemas/ids/1", "", `200 {"schema":"\"int\""}`)
	a.Want(at+"/subjects/s/versions", testclient.LongSchema, `200 {"id":100002}`)
	a.Want(at+"/subjects/s/versions", "", `200 [1,2]`)
}
