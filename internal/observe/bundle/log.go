package bundle

import (
	"bytes"
	"sync"
)

// logBytesMax is how much of the log a broker keeps in memory: some thousand lines.
const logBytesMax = 1 << 20

// Log keeps the newest lines that were written to it. The zero value is ready, and safe for
// concurrent use.
type Log struct {
	mu    sync.Mutex
	lines [][]byte
	bytes int
}

// Write stores one line, and drops the oldest lines above the limit. It never fails.
func (l *Log) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines = append(l.lines, bytes.Clone(line))
	for l.bytes += len(line); l.bytes > logBytesMax; l.lines = l.lines[1:] {
		l.bytes -= len(l.lines[0])
		l.lines[0] = nil
	}
	return len(line), nil
}

// String returns the lines, the oldest first.
func (l *Log) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return string(bytes.Join(l.lines, nil))
}
