package progress

import (
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dustin/go-humanize"
	"golang.org/x/sys/unix"
)

const (
	// showAfter is how long a command runs before the line appears.
	showAfter = 2 * time.Second
	// quietFor is how long the line stays away after other output, so that it does not flicker.
	quietFor  = 500 * time.Millisecond
	drawEvery = 125 * time.Millisecond
	barWidth  = 20
	// columnsDefault is for a terminal that does not know its size.
	columnsDefault = 80
	// erase returns to the start of the line, and clears it.
	erase = "\r\x1b[K"
)

// Line is the last line of a terminal. It is safe for concurrent use.
type Line struct {
	out io.Writer
	// columns returns the width of the terminal, and 0 while the process is in the background.
	columns func() int
	step    atomic.Pointer[Step] // never nil

	mu      sync.Mutex
	drawn   bool
	written time.Time // when other output last went to the terminal
	midLine bool      // that output did not end its line
	reading int       // reads from the terminal that are in progress
	off     bool      // for good
}

// New returns a line on a terminal, which shows what until work reports a step. It returns nil if f
// is no terminal, or one that cannot erase a line.
func New(f *os.File, what string) *Line {
	if !IsTerminal(f) || os.Getenv("TERM") == "dumb" {
		return nil
	}
	fd := int(f.Fd())
	return newLine(f, what, func() int {
		if group, err := unix.IoctlGetInt(fd, unix.TIOCGPGRP); err == nil && group != unix.Getpgrp() {
			return 0
		}
		if size, err := unix.IoctlGetWinsize(fd, unix.TIOCGWINSZ); err == nil && size.Col > 0 {
			return int(size.Col)
		}
		return columnsDefault
	})
}

func newLine(out io.Writer, what string, columns func() int) *Line {
	l := &Line{out: out, columns: columns}
	l.step.Store(&Step{What: what})
	return l
}

// IsTerminal reports whether a reader or writer is a terminal, also behind Input or Around.
func IsTerminal(stream any) bool {
	switch s := stream.(type) {
	case typedInput, sharedOutput:
		return true
	case *os.File:
		_, err := unix.IoctlGetWinsize(int(s.Fd()), unix.TIOCGWINSZ)
		return err == nil
	}
	return false
}

// Run draws the line from two seconds on until ctx ends, and then erases it.
func (l *Line) Run(ctx context.Context) {
	began, ticker := time.Now(), time.NewTicker(drawEvery)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			l.mu.Lock()
			defer l.mu.Unlock()
			l.clear()
			return
		case <-ticker.C:
			l.draw(time.Since(began))
		}
	}
}

func (l *Line) draw(elapsed time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if elapsed < showAfter || l.off || l.midLine || l.reading > 0 || time.Since(l.written) < quietFor {
		return
	}
	// A line that reaches the last column wraps, and then cannot be erased.
	if room := l.columns() - 1; room > 0 {
		text := l.step.Load().text(elapsed)
		_, _ = io.WriteString(l.out, erase+text[:min(len(text), room)]) // progress is no reason to fail
		l.drawn = true
	}
}

// clear needs mu.
func (l *Line) clear() {
	if l.drawn {
		_, _ = io.WriteString(l.out, erase) // as in draw
		l.drawn = false
	}
}

// text has only ASCII, so that its length is its width. The end is the first to be cut.
func (s *Step) text(elapsed time.Duration) string {
	took := elapsed.Truncate(time.Second)
	if s.Total > 0 {
		done := min(max(s.Done, 0), s.Total)
		part := float64(done) / float64(s.Total)
		return fmt.Sprintf("[%-*s] %3d%% %s %s: %s of %s", barWidth, strings.Repeat("#", int(part*barWidth)),
			int(part*100), took, s.What, humanize.Comma(done), humanize.Comma(s.Total))
	}
	text := fmt.Sprintf("%c %s %s", `|/-\`[elapsed/drawEvery%4], took, s.What)
	if s.Done > 0 {
		text += ": " + humanize.Comma(s.Done)
	}
	return text
}

// Around returns a writer to f that does not collide with the line. On a terminal, it erases the
// line before each write. The reader of a pipe may print to the terminal at any time, so the first
// write to a pipe ends the line for good.
func (l *Line) Around(f *os.File) io.Writer {
	if IsTerminal(f) {
		return sharedOutput{l, f}
	}
	if info, err := f.Stat(); err == nil && info.Mode()&(os.ModeNamedPipe|os.ModeSocket) != 0 {
		return pipedOutput{l, f}
	}
	return f
}

type sharedOutput struct {
	line *Line
	to   io.Writer
}

func (o sharedOutput) Write(p []byte) (int, error) {
	l := o.line
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(p) > 0 {
		l.clear()
		l.written, l.midLine = time.Now(), p[len(p)-1] != '\n'
	}
	return o.to.Write(p)
}

type pipedOutput sharedOutput

func (o pipedOutput) Write(p []byte) (int, error) {
	o.line.mu.Lock()
	o.line.clear()
	o.line.off = true
	o.line.mu.Unlock()
	return o.to.Write(p)
}

// Input returns a reader of f. If f is a terminal, the line stays away while a person types.
func (l *Line) Input(f *os.File) io.Reader {
	if !IsTerminal(f) {
		return f
	}
	return typedInput{l, f}
}

type typedInput struct {
	line *Line
	from io.Reader
}

func (in typedInput) Read(p []byte) (int, error) {
	in.line.addReaders(1)
	defer in.line.addReaders(-1)
	return in.from.Read(p)
}

func (l *Line) addReaders(n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.clear()
	l.reading, l.written = l.reading+n, time.Now()
}
