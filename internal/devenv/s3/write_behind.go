package s3

import "os"

// writeBehindBytes is how much of a body may wait in the page cache.
const writeBehindBytes = 512 << 10

// writeBehind sends a file to the device while it is written. The store often shares its disk with
// a broker. One sync of 100 MB would fill the device's queue, and the broker's acks would wait
// behind it.
type writeBehind struct {
	file          *os.File
	written, sent int64
}

// Write implements io.Writer.
func (w *writeBehind) Write(p []byte) (int, error) {
	n, err := w.file.Write(p)
	if w.written += int64(n); err == nil && w.written-w.sent >= writeBehindBytes {
		err = writeOut(w.file, w.sent, w.written-w.sent)
		w.sent = w.written
	}
	return n, err
}
