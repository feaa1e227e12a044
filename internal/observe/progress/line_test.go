package progress

import (
	"context"
	"io"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// screen shows what a terminal would.
type screen struct {
	mu   sync.Mutex
	text string
}

func (s *screen) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	text, erased := strings.CutPrefix(string(p), erase)
	if erased {
		s.text = s.text[:strings.LastIndex(s.text, "\n")+1]
	}
	s.text += text
	return len(p), nil
}

func TestLineStaysOutOfOtherOutput(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := new(screen)
		l := newLine(s, "restore", func() int { return 50 })
		ctx, stop := context.WithCancel(With(t.Context(), l))
		defer stop()
		go l.Run(ctx)
		after := func(d time.Duration, want string) {
			t.Helper()
			time.Sleep(d)
			synctest.Wait()
			s.mu.Lock()
			defer s.mu.Unlock()
			if s.text != want {
				t.Fatalf("the screen has %q, want %q", s.text, want)
			}
		}
		after(showAfter-time.Millisecond, "")
		after(time.Millisecond, "| 2s restore")
		Report(ctx, Step{What: "listing objects", Done: 1200})
		after(time.Second, "| 3s listing objects: 1,200")
		Report(ctx, Step{"checking partitions", 1, 4})
		after(time.Second, "[#####               ]  25% 4s checking partition") // cut before the last column

		Report(ctx, Step{What: "waiting"})
		io.WriteString(sharedOutput{l, s}, "half a ")
		after(time.Second, "half a ")
		io.WriteString(sharedOutput{l, s}, "line\n")
		after(time.Second, "half a line\n| 6s waiting")

		typed, keyboard := io.Pipe()
		go typedInput{l, typed}.Read(make([]byte, 1))
		after(time.Second, "half a line\n")
		keyboard.Close()
		after(time.Second, "half a line\n| 8s waiting")

		io.WriteString(pipedOutput{l, io.Discard}, "for another program\n")
		after(time.Second, "half a line\n")
	})
}
