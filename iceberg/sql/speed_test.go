package sql

import (
	"fmt"
	"testing"
)

// BenchmarkQueries measures simple queries on 100,000 rows in memory.
func BenchmarkQueries(b *testing.B) {
	w := newWorld(b)
	var values []string
	for n := range 100_000 {
		values = append(values, fmt.Sprintf(`{"n": %d, "x": %d.5, "s": "name %d"}`, n*7919%1000, n%977, n%50))
	}
	w.parts[0].AppendValues(values...)
	w.commit()
	for name, sql := range map[string]string{
		"filter": "SELECT count(*) FROM t WHERE n > 500 AND s LIKE '%1'",
		"sum":    "SELECT sum(n), max(x) FROM t",
		"group":  "SELECT s, count(*), sum(n), avg(coalesce(x, n)) FROM t GROUP BY s",
		"top":    "SELECT n, s FROM t ORDER BY x DESC LIMIT 10",
	} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				_, err := w.run(sql, nil, roomy)
				w.must(err)
			}
		})
	}
}
