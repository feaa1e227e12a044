package confine

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"tidewater/internal/testwait"
)

func TestMain(m *testing.M) {
	children := map[string]func(){"--sealed": sealedChild, "--middle": middleChild, "--spin": spinningChild, "--folder": folderChild}
	if child := children[os.Args[len(os.Args)-1]]; child != nil {
		child()
		os.Exit(0)
	}
	os.Exit(m.Run())
}

func sealedChild() {
	parent := os.Getppid()
	if err := Seal(); err != nil {
		fmt.Print("no seal: ", err)
		return
	}
	// The runtime still works: it starts threads, sleeps and collects garbage.
	var threads sync.WaitGroup
	for range 8 {
		threads.Go(func() {
			runtime.LockOSThread()
			time.Sleep(time.Millisecond)
			runtime.GC()
		})
	}
	threads.Wait()
	_, open := os.Open("/proc/self/environ")
	_, socket := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	var fork error
	if pid, _, errno := syscall.RawSyscall(syscall.SYS_CLONE, uintptr(syscall.SIGCHLD), 0, 0); errno != 0 {
		fork = errno
	} else if pid == 0 {
		syscall.Exit(0)
	}
	for name, err := range map[string]error{
		"open": open, "socket": socket, "fork": fork, "exec": syscall.Exec("/missing", nil, nil), "unlink": syscall.Unlink("/missing"),
		"kill": syscall.Kill(parent, 0), "tgkill": syscall.Tgkill(parent, parent, 0), "ptrace": syscall.PtraceDetach(parent),
	} {
		if !errors.Is(err, syscall.ENOSYS) {
			fmt.Printf("%s: %v; ", name, err)
		}
	}
	fmt.Print(strings.Join(os.Environ(), " "))
}

func TestSealedChildReachesNothingOutside(t *testing.T) {
	t.Setenv("SECRET", "1")
	child, err := Command(t.Context(), "--sealed")
	if err != nil {
		t.Fatal(err)
	}
	out, err := child.CombinedOutput()
	if strings.HasPrefix(string(out), "no seal") {
		t.Skip(string(out))
	}
	if want := strings.Join(child.Env, " "); err != nil || string(out) != want || strings.Contains(want, "SECRET") {
		t.Errorf("%v: %s", err, out)
	}
}

func folderChild() {
	write := func(name string) bool {
		_, err := syscall.Open(name, syscall.O_WRONLY|syscall.O_CREAT, 0o600)
		return err == nil
	}
	fmt.Print(errors.Join(os.Mkdir("own", 0o700), os.WriteFile("log", []byte("x"), 0o600), SealExcept("own")), " ")
	_, read := os.ReadFile("/proc/self/environ")
	_, socket := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	_, truncate := syscall.Open("log", syscall.O_ACCMODE|syscall.O_TRUNC, 0)
	fmt.Print(write("own/a"), write("other"), truncate == nil, read == nil, socket == nil, Seal(), write("own/b"))
}

func TestChildKeepsOnlyItsFolder(t *testing.T) {
	if !CanSealExcept() {
		t.Skip("needs Landlock")
	}
	child, err := Command(t.Context(), "--folder")
	if err != nil {
		t.Fatal(err)
	}
	child.Dir = t.TempDir()
	if out, err := child.CombinedOutput(); err != nil || string(out) != "<nil> true false false false false <nil> false" {
		t.Errorf("%v: %s", err, out)
	}
}

func middleChild() {
	child, _ := Command(context.Background(), "--spin")
	child.Stdout = os.Stdout
	if ended, err := StartTied(child); err == nil {
		<-ended
	}
}

func spinningChild() {
	fmt.Println(os.Getpid())
	for began := time.Now(); time.Since(began) < testwait.Max; {
	}
	fmt.Println("survived")
}

func TestTiedChildIsMeasuredAndDiesWithItsParent(t *testing.T) {
	middle, err := Command(t.Context(), "--middle")
	if err != nil {
		t.Fatal(err)
	}
	pipe, err := middle.StdoutPipe()
	if err := errors.Join(err, middle.Start()); err != nil {
		t.Fatal(err)
	}
	defer middle.Wait()
	out := bufio.NewReader(pipe)
	var pid int
	if _, err := fmt.Fscanln(out, &pid); err != nil {
		t.Error(err)
	}
	if used, ok := CPUTime(pid); !ok || used <= 0 || PrivateBytes(pid) < 100<<10 {
		t.Errorf("the child has used %v (%v) and %d bytes", used, ok, PrivateBytes(pid))
	}
	// The system call returns 20 minus the niceness. The child may report before its parent has set it.
	for deadline := time.Now().Add(10 * time.Second); ; time.Sleep(time.Millisecond) {
		if priority, _ := syscall.Getpriority(syscall.PRIO_PROCESS, pid); priority <= 20-niceness {
			break
		} else if time.Now().After(deadline) {
			t.Errorf("the niceness is %d", 20-priority)
			break
		}
	}
	_ = middle.Process.Kill()
	if rest, err := io.ReadAll(out); len(rest) > 0 || err != nil { // ends when both have ended
		t.Errorf("%s, %v", rest, err)
	}
}

func TestSharedFileCannotBeShortened(t *testing.T) {
	f, err := SharedFile(1 << 20)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if err := f.Truncate(0); !errors.Is(err, syscall.EPERM) {
		t.Errorf("got %v", err)
	}
}
