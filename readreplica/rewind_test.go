package readreplica

import (
	"testing"
	"time"

	"tidewater/tiering/remote"
)

// A rewind waits until the series has reached its end after the last one. It is not forgotten, and
// goes to the lowest object that a partition needs.
func TestRewindWaitsForTheEndOfTheLastOne(t *testing.T) {
	s := &series{TailReader: new(remote.TailReader)}
	s.goBack(5)
	s.rewind()
	for _, number := range []uint64{7, 3, 9} {
		s.goBack(number)
		s.rewind()
	}
	if s.back == nil || *s.back != 3 {
		t.Fatal("the series does not wait to go back to object 3")
	}
	if err := new(Cluster).applyNext(s, nil, nil, time.Now()); err != nil {
		t.Fatal(err)
	}
	if s.rewind(); s.back != nil || !s.ended.IsZero() {
		t.Error("the series has not gone back after its end")
	}
}
