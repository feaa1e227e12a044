package server

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"tidewater/broker/bucket"
	"tidewater/tiering/manifest"
)

// The broker that leads the controller cannot reach the bucket, the others can. What is created
// from then on reaches the bucket all the same: one of the others takes the controller over and
// writes the metadata. While it lasts, the metric says so.
func TestMetadataReachTheBucketThroughAnotherBroker(t *testing.T) {
	w := newWorld(t)
	cfgs := threeOf(t, w.configIn)
	ways := make([]*way, len(cfgs))
	for i := range cfgs {
		ways[i] = newWay(t, w.store.Endpoint())
		cfgs[i].Bucket = strings.Replace(cfgs[i].Bucket, w.way.URL, ways[i].URL, 1)
	}
	ns := openNodes(t, cfgs)
	ns.topic(0, "before", 1, tiered())
	until(t, "the bucket knows the first topic", func() error { return w.bucketKnows(ns.all[0], "before") })

	cutOff := int32(-1)
	until(t, "the controller has a leader", func() error {
		if cutOff = ns.all[0].controller.Leadership().Leader; cutOff < 1 {
			return errors.New("it has none")
		}
		return nil
	})
	old := ns.all[cutOff-1]
	ways[cutOff-1].all(cut)
	ns.topic(0, "after", 1, tiered())
	until(t, "the leader reports that the metadata do not reach the bucket", func() error {
		if d, _ := old.bucket.MetadataFailing(time.Now()); d == 0 {
			return errors.New("it does not")
		}
		return nil
	})
	until(t, "the bucket knows what was created since", func() error { return w.bucketKnows(ns.all[0], "after") })
	if now := ns.all[cutOff%3].controller.Leadership().Leader; now == cutOff {
		t.Errorf("broker %d still leads the controller", now)
	}
	until(t, "nothing is reported any more", func() error {
		for _, n := range ns.all {
			if d, err := n.bucket.MetadataFailing(time.Now()); d > 0 {
				return fmt.Errorf("broker %d: for %s: %w", n.cfg.NodeID, d, err)
			}
		}
		return nil
	})
}

// bucketKnows returns an error unless the newest metadata of a node's cluster have a topic.
func (w *world) bucketKnows(n *node, topic string) error {
	store, err := OpenStore(w.config())
	if err != nil {
		return err
	}
	m, err := manifest.NewestMetadata(w.t.Context(), store, n.bucket.Layout())
	if err != nil {
		return err
	}
	topics, err := bucket.ReadTopics(m.Blob)
	if err != nil {
		return err
	}
	var names []string
	for _, known := range topics {
		names = append(names, known.Name)
	}
	if !slices.Contains(names, topic) {
		return fmt.Errorf("metadata %d have the topics %v", m.Number, names)
	}
	return nil
}
