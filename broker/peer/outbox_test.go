package peer

import "testing"

func TestLargeAppendsLeaveOutboxSpace(t *testing.T) {
	o, data := newOutbox(AppendBytesMaxDefault, AppendMessagesMaxDefault), make([]byte, 30<<20)
	for i := range uint64(10) {
		m := appendOf(2, i, data)
		o.message(&m)
	}
	m := appendOf(2, 0, data[:1<<20])
	m.Group = group(2)
	if !o.message(&m) || o.bytes > AppendBytesMaxDefault {
		t.Errorf("%d bytes wait, and leave no space for another group", o.bytes)
	}
}

func TestRepeatedAppendIsQueuedOnce(t *testing.T) {
	o, m := newOutbox(AppendBytesMaxDefault, AppendMessagesMaxDefault), appendOf(2, 1, make([]byte, 1<<20))
	send := func(when string, want int) {
		t.Helper()
		if !o.message(&m) || o.messages != want {
			t.Fatalf("%s: %d messages wait, want %d", when, o.messages, want)
		}
	}
	send("at first", 1)
	send("while it waits", 1)
	b := o.take()
	send("while it is written", 1)
	o.written(b)
	send("after it was written", 1)
	m.Term++
	send("in another term", 2)
	m.Group = group(2)
	send("for another group", 3)
}
