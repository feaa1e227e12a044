package main

import (
	"testing"
	"time"
)

// Shows that each share group anomaly is reported, and that histories that Kafka allows are not.
func TestSharesAnomaliesAreFound(t *testing.T) {
	const a = key(1)<<48 | 1
	for name, c := range map[string]struct {
		want anomaly
		run  func(s *shares, at func(second int) time.Time)
	}{
		"accepted": {"", func(s *shares, at func(int) time.Time) {
			s.given("m", 0, 0, a, 1, at(0))
			s.says(0, 0, accepts)
			at(1)
			s.told(0, 0, accepts, 1)
		}},
		"rejected without an answer": {"", func(s *shares, at func(int) time.Time) {
			s.given("m", 0, 0, a, 1, at(0))
			s.says(0, 0, rejects)
		}},
		"given up": {"", func(s *shares, at func(int) time.Time) {
			for n := range int16(deliveriesMax) {
				s.given("m", 0, 0, a, n+1, at(int(n)))
				s.says(0, 0, releases)
				s.told(0, 0, releases, n+1)
			}
		}},
		"given again to who had asked before": {"", func(s *shares, at func(int) time.Time) {
			asked := at(0)
			s.given("m", 0, 0, a, 1, asked)
			s.says(0, 0, accepts)
			at(1)
			s.told(0, 0, accepts, 1)
			s.given("n", 0, 0, a, 1, asked)
		}},
		"given again after it was accepted": {duplicate, func(s *shares, at func(int) time.Time) {
			s.given("m", 0, 0, a, 1, at(0))
			s.says(0, 0, accepts)
			s.told(0, 0, accepts, 1)
			s.given("n", 0, 0, a, 1, at(1))
		}},
		"never given": {lost, func(*shares, func(int) time.Time) {}},
		"given once and forgotten": {lost, func(s *shares, at func(int) time.Time) {
			s.given("m", 0, 0, a, 1, at(0))
			s.says(0, 0, releases)
			s.told(0, 0, releases, 1)
		}},
		"a delivery that was not counted": {miscounted, func(s *shares, at func(int) time.Time) {
			s.given("m", 0, 0, a, 2, at(0))
			s.says(0, 0, releases)
			s.told(0, 0, releases, 2)
			s.given("m", 0, 0, a, 2, at(1))
			s.says(0, 0, accepts)
		}},
		"a delivery too many": {miscounted, func(s *shares, at func(int) time.Time) { s.given("m", 0, 0, a, deliveriesMax+1, at(0)) }},
		"another record": {inconsistent, func(s *shares, at func(int) time.Time) {
			s.given("m", 0, 0, a, 1, at(0))
			s.says(0, 0, accepts)
			s.given("n", 0, 0, a+1, 1, at(0))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			now := time.UnixMilli(0)
			s := newShares(newTally(func() time.Time { return now }), "jobs", 1)
			c.run(s, func(second int) time.Time {
				now = time.UnixMilli(int64(second) * 1000)
				return now
			})
			s.audit(0, []key{a})
			counts, found := s.anomalies()
			if c.want == "" && len(found) > 0 || c.want != "" && (counts[c.want] != 1 || len(found) != 1) {
				t.Errorf("found %v, want one %q", found, c.want)
			}
		})
	}
}
