package server

import (
	"errors"
	"fmt"
	"testing"

	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// followed starts a broker with a topic t, which has five records in the bucket, and a read
// replica of it.
func followed(t *testing.T) (source, replica *node) {
	t.Helper()
	w := newWorld(t)
	source = openNode(t, w.config())
	source.topic("t", 1, tiered())
	source.fill("t", 0, 0, 5)
	source.untilInBucket()
	cfg := w.config()
	cfg.Replica = true
	return source, openNode(t, cfg)
}

// A topic is deleted and made again by name before a read replica looks: it follows the
// new one, and topics that came since.
func TestReadReplicaFollowsATopicMadeAgain(t *testing.T) {
	source, replica := followed(t)
	follows := func(topic string) func() error {
		return func() error {
			want, here := source.controller.View().TopicByName(topic), replica.controller.View().TopicByName(topic)
			if here == nil || here.ID != want.ID {
				return fmt.Errorf("%s is %v here, and %v there", topic, here, want.ID)
			}
			return nil
		}
	}
	until(t, "the replica has the topic", follows("t"))
	source.delete("t")
	source.topic("t", 1, tiered())
	source.topic("later", 1, tiered())
	until(t, "the replica has the new topic", follows("t"))
	until(t, "the replica has the topic that came later", follows("later"))
}

// One partition's manifest cannot be read: a read replica starts all the same, and has
// the other topics.
func TestReadReplicaStartsBesideRot(t *testing.T) {
	w := newWorld(t)
	source := openNode(t, w.config())
	bad, good := source.topic("bad", 1, tiered()), source.topic("good", 1, tiered())
	source.fill("bad", 0, 0, 5)
	source.fill("good", 0, 0, 5)
	if err := source.seal(); err != nil {
		t.Fatal(err)
	}
	source.untilInBucket()
	dir := manifest.Dir{Layout: source.bucket.Layout(), Topic: "bad", ID: record.PartitionID{Topic: bad}}
	newest := uint64(0)
	until(t, "the bucket has a manifest", func() (err error) {
		if newest, err = manifest.Newest(t.Context(), source.bucket.Store(), dir.ManifestPrefix(), 0); newest == 0 {
			return errors.Join(errors.New("there is none"), err)
		}
		return nil
	})
	source.close()
	newest, err := manifest.Newest(t.Context(), source.bucket.Store(), dir.ManifestPrefix(), 0)
	if err != nil {
		t.Fatal(err)
	}
	if err := source.bucket.Store().Put(t.Context(), dir.Manifest(newest), []byte("rot")); err != nil {
		t.Fatal(err)
	}
	cfg := w.config()
	cfg.Replica = true
	replica := openNode(t, cfg)
	if replica.controller.View().Topic(good) == nil {
		t.Fatal("the replica lacks the topic that can be read")
	}
}

// The source has another leader while a replica follows it: clients of the replica are
// told its epoch, with which they fetch, else they are refused for ever.
func TestReadReplicaTellsNewLeaderEpochs(t *testing.T) {
	source, replica := followed(t)
	consumed(t, replica, 5)
	source.close()
	source = openNode(t, source.cfg)
	source.fill("t", 0, 5, 10)
	until(t, "the replica tells the new epoch", func() error { return sameEpochs(source, replica, "t") })
}

// The controller of a read replica did far more than its source's when a topic and a
// partition come: they have a leader there, in the source's epoch.
func TestReadReplicaOutlivesItsSource(t *testing.T) {
	source, replica := followed(t)
	for range 100 {
		if _, err := replica.controller.AllocateProducerIDs(t.Context(), 1); err != nil {
			t.Fatal(err)
		}
	}
	source.topic("later", 1, tiered())
	if _, err := source.admin.CreatePartitions(t.Context(), 1, "t"); err != nil {
		t.Fatal(err)
	}
	for _, topic := range []string{"t", "later"} {
		until(t, "the replica leads "+topic, func() error { return sameEpochs(source, replica, topic) })
	}
}

// sameEpochs says whether a read replica leads a topic's partitions in its source's epochs.
func sameEpochs(source, replica *node, topic string) error {
	want, here := source.controller.View().TopicByName(topic), replica.controller.View().TopicByName(topic)
	if here == nil || len(here.Partitions) != len(want.Partitions) {
		return fmt.Errorf("%s is %+v, the source has %+v", topic, here, want)
	}
	for i, p := range here.Partitions {
		if p.Leader != replica.cfg.NodeID || p.LeaderEpoch != want.Partitions[i].LeaderEpoch {
			return fmt.Errorf("%s-%d is led by %d in epoch %d, the source is at %d", topic, i, p.Leader, p.LeaderEpoch, want.Partitions[i].LeaderEpoch)
		}
	}
	return nil
}
