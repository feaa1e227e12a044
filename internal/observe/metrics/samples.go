package metrics

import "strings"

// Samples reads one metric, by its name without the prefix tidewater_. It returns nil if the
// collector has no such metric.
func (c Collector) Samples(name string) []Sample {
	quoted := `fqName: "tidewater_` + name + `"` // a description shows its name only in its text
	for _, f := range c {
		if strings.Contains(f.Desc.String(), quoted) {
			return f.Read()
		}
	}
	return nil
}
