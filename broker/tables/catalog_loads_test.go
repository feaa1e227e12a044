package tables

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/broker/cluster"
	"tidewater/catalog/server"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/record"
)

// A broker has just started, and its view has no topics yet. It must not take a topic's table for
// that of a deleted topic, and return it as it is. An engine's table needs no controller.
func TestLoadWithAnOldViewFails(t *testing.T) {
	ofTopic := ice.Properties{snapshot.PropertyOffsets: snapshot.Offsets{Owner: snapshot.Owner{Topic: record.TopicID{1}, Incarnation: 1}}.String()}
	for name, test := range map[string]struct {
		properties  ice.Properties
		fresh, want error
	}{
		"the view may be old":    {ofTopic, cluster.ErrNotReady, cluster.ErrNotReady},
		"the topic was deleted":  {ofTopic, nil, nil},
		"an engine made a table": {nil, cluster.ErrNotReady, nil},
	} {
		schema := ice.NewSchema(0, ice.NestedField{ID: 1, Name: "a", Type: ice.Int32Type{}})
		meta, err := icetable.NewMetadata(schema, ice.UnpartitionedSpec, icetable.UnsortedSortOrder, "s3://lake/t", test.properties)
		if err != nil {
			t.Fatal(err)
		}
		synctest.Test(t, func(t *testing.T) {
			empty := new(cluster.View)
			tables := &Tables{cfg: Config{
				View:  func() *cluster.View { return empty },
				Fresh: func(context.Context) (*cluster.View, error) { return empty, test.fresh },
			}}
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			defer cancel()
			load := server.Load{Target: server.Target{Namespace: []string{"topics"}, Table: "t", Metadata: meta}}
			if _, err := tables.freshenLoad(ctx, load); !errors.Is(err, test.want) {
				t.Errorf("%s: got %v, want %v", name, err, test.want)
			}
		})
	}
}
