package bucket

import (
	"log/slog"
	"time"

	"tidewater/internal/objstore"
	"tidewater/internal/observe/metrics"
)

// GateDeletes returns store behind a gate that logs when the bucket at url begins or ceases to
// refuse deletes.
func GateDeletes(store objstore.Store, url string, log *slog.Logger) *objstore.DeleteGate {
	return &objstore.DeleteGate{Store: store, Clock: time.Now, Changed: func(refusal error) {
		if refusal == nil {
			log.Info("the bucket allows deletes again", "bucket", url)
			return
		}
		log.Info("the bucket refuses deletes; unused objects stay; unless it is meant to be immutable, allow s3:DeleteObject", "bucket", url, "answer", refusal)
	}}
}

// DeleteMetrics returns the metrics of deletes that the store refuses.
func DeleteMetrics(gate *objstore.DeleteGate) metrics.Collector {
	return metrics.Collector{
		metrics.Counter("bucket_deletes_refused_total",
			"Deletes that the store refused, or that were not sent because it had refused one within the hour. One delete can name many objects.",
			func() float64 { return float64(gate.Refused()) }),
	}
}
