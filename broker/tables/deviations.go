package tables

import (
	"fmt"

	"tidewater/iceberg/deviation"
	"tidewater/internal/observe/metrics"
	"tidewater/internal/observe/problem"
)

// deviationProblems returns a problem for each open deviation.
func deviationProblems(tables []*tableWriter) (out []problem.Problem) {
	for _, one := range tables {
		s, _ := one.loop.Status()
		for _, d := range s.Deviations {
			if d.Open {
				out = append(out, problem.Problem{Cause: fmt.Sprintf("table %s differs from its source; %s", one.ident, d.Text),
					Remedy: d.Remedy + ". " + deviation.AcceptAdvice(one.ident.String())})
			}
		}
	}
	return out
}

// deviationCounts returns a sample for each kind of deviation that a table has.
func deviationCounts(tables []*tableWriter) (out []metrics.Sample) {
	for _, one := range tables {
		s, _ := one.loop.Status()
		for _, d := range s.Deviations {
			out = append(out, metrics.Of(float64(d.Count), one.name, string(d.Kind)))
		}
	}
	return out
}

// deviating counts the tables with an open deviation.
func deviating(tables []*tableWriter) (n float64) {
	for _, one := range tables {
		if s, _ := one.loop.Status(); s.Deviations.Open() {
			n++
		}
	}
	return n
}
