package guest

// This file has the child's side of the code's log.

import (
	"bytes"
	"strings"
	"time"
)

// The code may log 100 lines a second, and 1,000 at once.
const lineCost, logBurst = 10 * time.Millisecond, 10 * time.Second

const droppedNotice = "tidewater: dropped lines: a transform may log 100 lines a second"

// logStream cuts the code's standard output or standard error into lines.
type logStream struct {
	child *child
	kind  byte
	line  []byte
}

func (s *logStream) Write(b []byte) (int, error) {
	for rest := b; len(rest) > 0; {
		part, after, ended := bytes.Cut(rest, []byte{'\n'})
		s.line = append(s.line, part[:min(len(part), lineBytesMax-len(s.line))]...)
		if rest = after; ended {
			s.flush()
		}
	}
	return len(b), nil
}

func (s *logStream) flush() {
	if len(s.line) == 0 {
		return
	}
	c := s.child
	if s.kind == kindStderr {
		c.record.panicParser.add(string(s.line))
	}
	if c.logPace.allow(lineCost, logBurst) {
		c.send(s.kind, s.line)
	} else if c.noticePace.allow(time.Second, 0) {
		c.send(kindStderr, []byte(droppedNotice))
	}
	s.line = s.line[:0]
}

func (c *child) flushLog() {
	c.stdout.flush()
	c.stderr.flush()
}

// panicParser finds in a module's standard error why it ended. The ABI has no call for that: both
// SDKs panic when the callback returns an error.
//
//	Go     panic: transforming record failed: ERROR
//	Rust   thread 'main' panicked at FILE:
//	       transforming record failed: ERROR
type panicParser struct {
	text     string
	panicked bool // text is from a panic; otherwise it is the last line
}

func (c *panicParser) add(line string) {
	switch {
	case !c.panicked:
		c.text = line
		c.panicked = strings.HasPrefix(line, "panic: ") || strings.HasPrefix(line, "fatal error: ") || strings.Contains(line, " panicked at ")
	case strings.HasSuffix(c.text, ":") && len(c.text) < lineBytesMax:
		c.text += " " + line
	}
}

// returned returns the error of the callback, if that was the cause.
func (c *panicParser) returned() (text string, ok bool) {
	_, text, ok = strings.Cut(c.text, "transforming record failed: ")
	if at := strings.LastIndex(text, "', "); at >= 0 && strings.Contains(c.text, " panicked at '") {
		text = text[:at] // before version 1.73, Rust puts the file last
	}
	return text, ok && c.panicked
}
