package cluster_test

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/topics"
)

// slowCleanups takes a second for the offsets of each deleted topic, and passes on the views that
// its tables get.
type slowCleanups struct {
	topics.Groups
	topics.Tables
	views chan *cluster.View
}

func (slowCleanups) ForgetOffsets(context.Context, []string) error {
	time.Sleep(time.Second)
	return nil
}
func (s slowCleanups) Follow(_ context.Context, v *cluster.View) { s.views <- v }
func (slowCleanups) Waits(*cluster.Deletion) bool                { return true }

func TestNewTableDoesNotWaitForAllCleanups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, slow := cluster.SingleController(t), slowCleanups{views: make(chan *cluster.View, 100)}
		create := func(name string) *cluster.Topic {
			topic, err := c.CreateTopic(t.Context(), cluster.TopicSpec{Name: name, Partitions: 1, ReplicationFactor: 1}, false)
			if err != nil {
				t.Fatal(err)
			}
			return topic
		}
		for i := range 30 {
			if err := c.DeleteTopic(t.Context(), create(fmt.Sprint(i)).ID); err != nil {
				t.Fatal(err)
			}
		}
		f := topics.NewFollower(topics.Config{Controller: c, Groups: slow, Tables: slow, Log: slog.Default()})
		go f.Run(t.Context())
		f.Wake()
		<-slow.views
		began, topic := time.Now(), create("new")
		f.Wake()
		if v := <-slow.views; v.Topic(topic.ID) == nil || time.Since(began) != 2*time.Second {
			t.Errorf("the tables got the next view after %v", time.Since(began))
		}
		time.Sleep(time.Minute) // the cleanups end
	})
}
