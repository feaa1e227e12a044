package guest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"tidewater/internal/confine"
	"tidewater/internal/testrace"
)

// buildGo builds testdata/go-sdk, which does what a record's value says.
func buildGo(t testing.TB) []byte {
	testrace.SkipSlow(t)
	file := filepath.Join(t.TempDir(), "transform.wasm")
	for _, args := range [][]string{{"mod", "download"}, {"build", "-buildvcs=false", "-o", file}} {
		cmd := exec.Command("go", args...)
		cmd.Dir, cmd.Env = "testdata/go-sdk", append(os.Environ(), "GOOS=wasip1", "GOARCH=wasm")
		if out, err := cmd.CombinedOutput(); err != nil && args[0] == "mod" {
			t.Skipf("Redpanda's SDK is not available: %s", out)
		} else if err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	code, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return code
}

func TestModuleOfGoSDKRunsUnchanged(t *testing.T) {
	t.Setenv("SECRET", "1")
	p := programOf(buildGo(t))
	p.CacheDir = t.TempDir()
	g, err := tryStart(t, p)
	if err != nil {
		t.Fatal(err)
	}
	wantCopies(t, g)
	wantEqual(t, g.values("drop", "twice", "clock", "nap", "garbage", "file"), []string{"twice", "twice", "1700000000125", "nap", "garbage", "refused"})
	wantEqual(t, g.values("env"), []string{
		"COLOR=blue GOMEMLIMIT=50331648 REDPANDA_INPUT_TOPIC=in REDPANDA_OUTPUT_TOPIC_0=out REDPANDA_OUTPUT_TOPIC_1=other"})
	if out, _, err := g.all(recordsOf("route")); err != nil || len(out) != 1 || out[0].Topic != 1 {
		t.Errorf("%+v, %v", out, err)
	}

	const schema = `{{"type":"object"} 2 [{a.json a 4}]}`
	wantEqual(t, g.values("registry"), []string{"&" + schema + " &{" + schema + " s 9 7} 8 true"})
	wantEqual(t, g.registry.created, []Schema{testSchema})
	wantEqual(t, g.lines, []string{"out: started", "err: tidewater: schema registry: no such subject"})

	child := g.child
	for _, c := range [][2]string{
		{"error", "the code returned an error: bad record"},
		{"panic", "the code crashed: panic: runtime error: index out of range"},
		{"block", "deadlock"},
		{"sleep", "sleep for more than 3s"},
		{"allocate", "more than 64 MiB of memory"},
	} {
		if g.child != child {
			t.Errorf("the failure before %q cost a new process", c[0])
		}
		out, done, err := g.all(recordsOf("a", c[0], "c"))
		if wantFailure(t, err, c[1]); done != 1 || len(out) != 1 {
			t.Errorf("%s: %d outputs of %d records", c[0], len(out), done)
		}
	}
	wantEqual(t, g.values("a"), []string{"a"})
}

func TestErrorOfRustSDKIsTheReason(t *testing.T) {
	g := started(t, rustCopy(t))
	in := recordsOf("a", "b")
	in[1].Key = []byte("fail")
	_, done, err := g.all(in)
	wantEqual(t, fmt.Sprint(done, " ", err), `1 the code returned an error: "the key says fail"`)

	// Newer versions of Rust than the one that built the module write this.
	var c panicParser
	for _, line := range []string{"a log line", "thread 'main' (1) panicked at src/lib.rs:5:9:", "transforming record failed: Bad('x', 1)", "note: run with"} {
		c.add(line)
	}
	text, ok := c.returned()
	wantEqual(t, fmt.Sprint(text, " ", ok), "Bad('x', 1) true")
}

// BenchmarkCopy reports records per CPU-second, of parent and child together, for values of 300
// bytes.
func BenchmarkCopy(b *testing.B) {
	if runtime.GOOS != "linux" {
		b.Skip("needs the child's CPU time")
	}
	for name, code := range map[string]func(testing.TB) []byte{
		"Rust": rustCopy, "Go": buildGo, "JavaScript": func(testing.TB) []byte { return onRecord("return record") },
	} {
		for _, count := range []int{1, 100, 1000} {
			b.Run(fmt.Sprintf("%s/%d", name, count), func(b *testing.B) {
				g, in := started(b, code(b)), recordsOf(slices.Repeat([]string{strings.Repeat("x", 300)}, count)...)
				cpu := func() time.Duration {
					var parent syscall.Rusage
					_ = syscall.Getrusage(syscall.RUSAGE_SELF, &parent)
					child, _ := confine.CPUTime(g.child.cmd.Process.Pid)
					return child + time.Duration(parent.Utime.Nano()+parent.Stime.Nano())
				}
				began, records := cpu(), 0
				var out []Output
				for b.Loop() {
					var err error
					if out, _, err = g.Run(b.Context(), 0, in, out[:0]); err != nil {
						b.Fatal(err)
					}
					records += len(out)
				}
				b.ReportMetric(float64(records)/(cpu()-began).Seconds(), "records/CPU-s")
			})
		}
	}
}
