package main

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"tidewater/internal/devenv/s3"
)

// terminal is a pseudo-terminal with a command on it.
type terminal struct {
	t      *testing.T
	c      *exec.Cmd
	keys   *os.File
	closed chan struct{}

	mu     sync.Mutex
	output []byte
}

// onTerminal starts a command whose output and errors go to a terminal.
func onTerminal(t *testing.T, c *exec.Cmd) *terminal {
	t.Helper()
	near, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatalf("open a pseudo-terminal: %v", err)
	}
	t.Cleanup(func() { near.Close() })
	n, err := unix.IoctlGetInt(int(near.Fd()), unix.TIOCGPTN)
	if err = errors.Join(err, unix.IoctlSetPointerInt(int(near.Fd()), unix.TIOCSPTLCK, 0)); err != nil {
		t.Fatal(err)
	}
	far, err := os.OpenFile(fmt.Sprint("/dev/pts/", n), os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer far.Close()
	if c.Stdin == nil {
		c.Stdin = far
	}
	c.Stdout, c.Stderr, c.Env, c.SysProcAttr = far, far, append(c.Env, "TERM=xterm"), &syscall.SysProcAttr{Setsid: true, Setctty: true, Ctty: 2}
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	term := &terminal{t: t, c: c, keys: near, closed: make(chan struct{})}
	go func() {
		defer close(term.closed)
		buffer := make([]byte, 4096)
		for {
			n, err := near.Read(buffer)
			if err != nil { // the command has ended
				return
			}
			term.mu.Lock()
			term.output = append(term.output, buffer[:n]...)
			term.mu.Unlock()
		}
	}()
	return term
}

var erasedText = regexp.MustCompile(`[^\n]*\r\x1b\[K`)

// shows returns an error unless the whole screen matches a regular expression.
func (term *terminal) shows(pattern string) error {
	term.mu.Lock()
	defer term.mu.Unlock()
	screen := strings.ReplaceAll(erasedText.ReplaceAllString(string(term.output), ""), "\r\n", "\n")
	if !regexp.MustCompile("^" + pattern + "$").MatchString(screen) {
		return fmt.Errorf("the screen has %q, want %q", screen, pattern)
	}
	return nil
}

// ends waits for the command, and checks what it leaves on the screen.
func (term *terminal) ends(pattern string) {
	term.t.Helper()
	err := term.c.Wait()
	<-term.closed
	if err = errors.Join(err, term.shows(pattern)); err != nil {
		term.t.Error(err)
	}
}

// Slow commands show a spinner or a bar on a terminal, and leave only their output there. Without a
// terminal they show nothing.
func TestSlowCommandsShowProgressOnATerminal(t *testing.T) {
	t.Parallel()
	server, err := s3.Open(s3.Config{Dir: filepath.Join(t.TempDir(), "bucket"), Addr: "127.0.0.1:0", NoSync: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = server.Close() })
	bucket := func(endpoint string) string { return fmt.Sprintf("s3://%s?endpoint=%s", s3.Bucket, endpoint) }
	bs := newBrokers(t, 1, 1)
	bs.keys[0]["bucket"], bs.keys[0]["bucket-access-key"], bs.keys[0]["bucket-secret-key"] = bucket(server.Endpoint()), server.AccessKey(), server.SecretKey()
	bs.start(0)
	must(t, "", "topic", "create", "orders", "--tiered", "-p", "2", bs.kafka())
	check := []string{"bucket", "check", "--config", bs.config(0)}
	until(t, "the bucket has the topic", func() error {
		if out, _, err := cli(t, "", check...); !strings.Contains(out, "of 2 partitions") {
			return fmt.Errorf("%s, %v", out, err)
		}
		return nil
	})

	// The proxy holds back the requests for the second partition.
	held := make(chan struct{})
	release := sync.OnceFunc(func() { close(held) })
	store, _ := url.Parse(server.Endpoint())
	second := regexp.MustCompile(`orders~[^/]*/0*1/`)
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if second.MatchString(r.URL.Path + r.URL.Query().Get("prefix")) {
			<-held
		}
		httputil.NewSingleHostReverseProxy(store).ServeHTTP(w, r)
	}))
	defer proxy.Close()
	defer release()
	check = append(check, "--bucket", bucket(proxy.URL))

	var redirected bytes.Buffer
	plain := command(t.Context(), check...)
	plain.Stderr = &redirected
	produce := command(t.Context(), "produce", "orders", bs.kafka())
	input, err := produce.StdinPipe()
	if err = errors.Join(err, plain.Start()); err != nil {
		t.Fatal(err)
	}
	checking, producing := onTerminal(t, command(t.Context(), check...)), onTerminal(t, produce)
	until(t, "a bar", func() error { return checking.shows(`\[#{10} {10}\]  50% \w+s checking partitions: 1 of 2`) })
	until(t, "a spinner", func() error { return producing.shows(`[|/\\-] ([3-9]|\w\w+)s tidewater produce`) })

	release()
	checking.ends(`cluster \S+, incarnation 1: checked .*\n0 missing, .*\n`)
	if err := plain.Wait(); err != nil || redirected.Len() > 0 {
		t.Errorf("without a terminal: %v, %q", err, redirected.String())
	}
	fmt.Fprintln(input, "one")
	input.Close()
	producing.ends("1 record acked\n")
}
