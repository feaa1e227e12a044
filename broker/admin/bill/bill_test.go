package bill

import (
	"testing"
	"testing/synctest"
	"time"

	"tidewater/broker/cluster"
	"tidewater/internal/objstore"
	"tidewater/internal/objstore/storemeter"
)

func TestAccountsOfKeys(t *testing.T) {
	for key, want := range map[string]string{
		"00000001/orders~ID/0/manifest/1":                    "ID",
		"00000001/tail/1-1/7":                                "",
		"warehouse/catalog/a/b/orders.table/01":              "a/b/orders",
		"warehouse/catalog/":                                 "",
		"warehouse/a/data/orders-0123abcd/data/x.parquet":    "a/data/orders",
		"warehouse/a/b/orders__dlq-0123abcd/metadata/x.avro": "a/b/orders__dlq",
		"warehouse/a/b/orders-0123abcd/":                     "a/b/orders",
	} {
		if got := accountOf("default/cluster/" + key); got != want {
			t.Errorf("%s belongs to %q, want %q", key, got, want)
		}
	}
}

// The counts of deleted topics do not pile up in a broker whose bill is never read.
func TestCountsOfDeletedTopicsAreDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := Service{Meter: storemeter.New(), View: func() *cluster.View { return new(cluster.View) }}
		go func() { _ = s.Run(t.Context()) }()
		synctest.Wait()
		if err := s.Meter.Around(objstore.NewMem(time.Now)).Put(t.Context(), "default/cluster/00000001/orders~ID/0/manifest/1", []byte("m")); err != nil {
			t.Fatal(err)
		}
		for _, want := range []float64{1, 0} {
			time.Sleep(forgetEvery - time.Second)
			if got := s.Meter.ByOwner(map[string]string{"ID": "orders"}); got["orders"].Puts != want {
				t.Errorf("the counts are %+v, want %v for the topic", got, want)
			}
		}
	})
}
