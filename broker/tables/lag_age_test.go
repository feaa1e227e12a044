package tables

import (
	"testing"
	"time"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// Shows that the age is that of the oldest missing record: constant while the table follows at a
// distance, growing while it stands still, and never too low after marks were joined.
func TestAgeOfTheOldestMissingRecord(t *testing.T) {
	var a lagAges
	// The log gains one record a second, and the record at offset n is first seen at second n+1.
	age := func(second, tableEnd int) int {
		a.observe(time.Unix(int64(second), 0), func(fn func(string, []ledPartition)) {
			fn("t", []ledPartition{{Offsets: logio.Offsets{HighWatermark: record.Offset(second)}, tableEnd: record.Offset(tableEnd)}})
		})
		return int(a.read()[0].Value)
	}
	for second := 1; second <= 100; second++ {
		if got := age(second, max(second-10, 0)); got != min(second-1, 9) {
			t.Fatalf("second %d, ten records behind: age %d", second, got)
		}
	}
	for second := 101; second <= 1000; second++ {
		if got := age(second, 90); got != second-91 || len(a.marks[record.PartitionID{}]) > marksMax {
			t.Fatalf("second %d, stopped: age %d, marks %v", second, got, a.marks)
		}
	}
	if got := age(1001, 500); got < 500 || got > 650 {
		t.Errorf("half caught up: age %d, want 500 or a little more", got)
	}
	if got := age(1002, 1002); got != 0 || len(a.marks) != 0 {
		t.Errorf("caught up: age %d, marks %v", got, a.marks)
	}
}
