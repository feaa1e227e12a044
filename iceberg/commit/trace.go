package commit

import (
	"go.opentelemetry.io/otel/attribute"

	"tidewater/catalog"
	"tidewater/internal/observe/tracing"
)

// endTrace records a round. work is nil if tracing is off.
func endTrace(work *tracing.Iteration, table catalog.Ident, round Round, err error) {
	if work == nil {
		return
	}
	var rows, dead int64
	for _, d := range round.Done {
		rows, dead = rows+d.Rows, dead+d.Dead
	}
	work.End(err, tracing.Text("tidewater.table", table.String()), attribute.Int64("tidewater.rows", rows), attribute.Int64("tidewater.dead_letters", dead))
}
