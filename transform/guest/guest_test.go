package guest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"tidewater/internal/confine"
	"tidewater/internal/testwait"
)

func TestMain(m *testing.M) {
	Main()
	os.Exit(m.Run())
}

func programOf(code []byte) *Program {
	return &Program{Code: code, Input: "in", Outputs: []string{"out", "other"}, Env: map[string]string{"COLOR": "blue"}}
}

// onRecord returns a script with this body.
func onRecord(body string) []byte { return []byte("function transform(record) {\n" + body + "\n}") }

// testGuest is a guest, with its log and its registry.
type testGuest struct {
	*Guest
	t        testing.TB
	lines    []string
	registry *testRegistry
}

func tryStart(t testing.TB, p *Program, change ...func(*limits)) (*testGuest, error) {
	l := limitsOf(p)
	for _, f := range change {
		f(&l)
	}
	g := &testGuest{t: t, registry: &testRegistry{}}
	var err error
	g.Guest, err = start(t.Context(), p, Host{Registry: g.registry, Log: func(stderr bool, line string) {
		g.lines = append(g.lines, map[bool]string{false: "out: ", true: "err: "}[stderr]+line)
	}}, l)
	if err == nil {
		t.Cleanup(g.Close)
	}
	return g, err
}

func started(t testing.TB, code []byte, change ...func(*limits)) *testGuest {
	t.Helper()
	g, err := tryStart(t, programOf(code), change...)
	if err != nil {
		t.Fatal(err)
	}
	return g
}

// all calls Run until the records are finished, or one fails. Indexes count from the start of in.
func (g *testGuest) all(in []Record) (out []Output, done int, err error) {
	g.t.Helper()
	for done < len(in) && err == nil {
		before, n := len(out), 0
		out, n, err = g.Run(g.t.Context(), 3, in[done:], out)
		if f, ok := errors.AsType[*Failure](err); ok && f.Index != n || err == nil && n == 0 {
			g.t.Fatalf("done is %d with %#v", n, err)
		}
		for i := before; i < len(out); i++ {
			out[i].From += done
		}
		done += n
	}
	return out, done, err
}

// values runs records with these values, and returns the values of the outputs.
func (g *testGuest) values(values ...string) (got []string) {
	g.t.Helper()
	out, _, err := g.all(recordsOf(values...))
	if err != nil {
		g.t.Fatalf("%v; the log has %q", err, g.lines)
	}
	for _, o := range out {
		got = append(got, string(o.Value))
	}
	return got
}

func recordsOf(values ...string) []Record {
	in := make([]Record, len(values))
	for i, v := range values {
		in[i] = Record{Value: []byte(v), Offset: int64(i), Timestamp: 1700000000123 + int64(i)}
	}
	return in
}

func wantFailure(t testing.TB, err error, reason string) {
	t.Helper()
	if f, ok := errors.AsType[*Failure](err); !ok || !strings.Contains(f.Reason, reason) {
		t.Errorf("got %T %q, want a failure with %q", err, err, reason)
	}
}

func wantNoBlame(t testing.TB, done int, err error) {
	t.Helper()
	if _, blamed := errors.AsType[*Failure](err); err == nil || blamed || done != 0 {
		t.Errorf("got %d and %#v, want an error that blames no record", done, err)
	}
}

func wantEqual[T any](t testing.TB, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}
}

// testRegistry has schema 7 in every subject, except "missing".
type testRegistry struct {
	calls   int
	created []Schema
	down    bool
}

var testSchema = Schema{2, `{"type":"object"}`, []Reference{{"a.json", "a", 4}}}

func (r *testRegistry) Schema(_ context.Context, id int32) (Schema, error) {
	r.calls++
	switch {
	case r.down:
		return Schema{}, fmt.Errorf("%w: no leader", ErrUnavailable)
	case id != 7:
		return Schema{}, errors.New("no such schema")
	}
	return testSchema, nil
}

func (r *testRegistry) Subject(_ context.Context, subject string, version int32) (SubjectSchema, error) {
	r.calls++
	if subject == "missing" {
		return SubjectSchema{}, errors.New("no such subject")
	}
	if version == -1 {
		version = 9
	}
	return SubjectSchema{testSchema, 7, version}, nil
}

func (r *testRegistry) Create(_ context.Context, _ string, s Schema) (SubjectSchema, error) {
	r.created = append(r.created, s)
	return SubjectSchema{s, 8, 10}, nil
}

func rustCopy(t testing.TB) []byte {
	code, err := os.ReadFile("testdata/rust-copy/copy.wasm")
	if err != nil {
		t.Fatal(err)
	}
	return code
}

// awkward has null and empty parts, bytes that are not UTF-8, and repeated headers.
var awkward = []Record{
	{Offset: 5, Timestamp: 50},
	{Key: []byte{}, Value: []byte{}, Offset: 6, Timestamp: -1},
	{Key: []byte("ü😀\ufffd"), Value: []byte("\x00\xff😀\xed\xb2\x80\ufffd\xc3"), Offset: 1 << 40, Timestamp: 70},
	{Value: bytes.Repeat([]byte("x"), 50000), Offset: 1<<40 + 7, Headers: []Header{
		{[]byte("a"), []byte("1")}, {[]byte("a"), nil}, {[]byte("a"), []byte{}}, {[]byte("__proto__"), []byte{0x80}}, {[]byte{}, nil},
	}},
}

func wantCopies(t *testing.T, g *testGuest) {
	t.Helper()
	out, _, err := g.all(awkward)
	if err != nil || len(out) != len(awkward) {
		t.Fatalf("%d outputs, %v", len(out), err)
	}
	g.values("overwrites", "the shared memory")
	for i, o := range out {
		wantEqual(t, o, Output{Record: awkward[i], From: i})
	}
}

func TestCopiesAreExact(t *testing.T) {
	for name, code := range map[string][]byte{"script": onRecord("return record"), "assembled": testModule{}.assemble(), "Rust": rustCopy(t)} {
		t.Run(name, func(t *testing.T) { wantCopies(t, started(t, code)) })
	}
}

func TestSlicesEndAtTheirSize(t *testing.T) {
	large := strings.Repeat("x", 400<<10)
	g := started(t, onRecord("return record.value.length > 1 ? record : {value: 'x'.repeat(400 << 10)}"))
	for _, value := range []string{large, "s"} {
		in := recordsOf(slices.Repeat([]string{value}, 20)...)
		if out, done, err := g.Run(t.Context(), 0, in, nil); err != nil || done > 6 || len(out) != done {
			t.Errorf("%d outputs of %d records, %v", len(out), done, err)
		}
		if out, _, err := g.all(in); err != nil || len(out) != 20 || out[19].Offset != 19 || string(out[19].Value) != large {
			t.Errorf("%d outputs, %v", len(out), err)
		}
	}
}

func TestSliceEndsInTime(t *testing.T) {
	g := started(t, onRecord("for (const end = Date.now() + 10; Date.now() < end;) {}"))
	if _, done, err := g.Run(t.Context(), 0, make([]Record, 5000), nil); err != nil || done == 0 || done > 1000 {
		t.Errorf("%d records, %v", done, err)
	}
}

func TestLargestRecordIsCopiedAndALargerOneFails(t *testing.T) {
	largest := strings.Repeat("x", MemoryBytesDefault/8-recordWeight)
	out, done, err := started(t, rustCopy(t)).all(recordsOf("a", largest, largest+"x"))
	if wantFailure(t, err, "larger than 8 MiB"); done != 2 || len(out) != 2 || string(out[1].Value) != largest {
		t.Errorf("%d outputs of %d records", len(out), done)
	}
}

func TestKillFromOutsideBlamesNoRecord(t *testing.T) {
	g := started(t, onRecord("if (record.value === 'loop') { console.log('now'); for (;;) {} } return record"))
	g.host.Log = func(bool, string) { _ = g.child.cmd.Process.Kill() }
	out, done, err := g.Run(t.Context(), 0, recordsOf("loop"), nil)
	wantNoBlame(t, done+len(out), err)
	wantEqual(t, g.values("a"), []string{"a"})

	g.child.kill() // while it is idle
	_, done, err = g.Run(t.Context(), 0, recordsOf("a"), nil)
	wantNoBlame(t, done, err)
	wantEqual(t, g.values("b"), []string{"b"})
}

func TestEndOfContextKillsTheChild(t *testing.T) {
	g := started(t, onRecord("console.log('now'); for (;;) {}"), func(l *limits) { l.RecordTime = testwait.Max })
	ctx, cancel := context.WithCancel(t.Context())
	g.host.Log = func(bool, string) { cancel() }
	child := g.child
	if _, _, err := g.Run(ctx, 0, recordsOf("a"), nil); !errors.Is(err, context.Canceled) || child.cmd.ProcessState == nil {
		t.Errorf("%v, child %v", err, child.cmd.ProcessState)
	}
	g.Close()
	_, done, err := g.Run(t.Context(), 0, recordsOf("a"), nil)
	wantNoBlame(t, done, err)
}

func TestChildOutlivesTheContextOfStart(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	g, err := Start(ctx, programOf(onRecord("console.log('nobody listens'); return record")), Host{})
	if cancel(); err != nil {
		t.Fatal(err)
	}
	defer g.Close()
	if _, done, err := g.Run(t.Context(), 0, recordsOf("a"), nil); done != 1 || err != nil {
		t.Errorf("%d, %v", done, err)
	}
}

func TestUnavailableRegistryBlamesNoRecord(t *testing.T) {
	g := started(t, onRecord("try { return {value: registry.schema(7).type} } catch { return {value: 'caught'} }"))
	g.registry.down = true
	_, done, err := g.Run(t.Context(), 0, recordsOf("a"), nil)
	if wantNoBlame(t, done, err); !errors.Is(err, ErrUnavailable) {
		t.Errorf("got %v", err)
	}
	g.registry.down = false
	wantEqual(t, g.values("a"), []string{"JSON"})
}

func TestFailedRestartBlamesNoRecord(t *testing.T) {
	g := started(t, []byte("if (registry.subject('s').id === 7 && env.COLOR) registry.schema(7); function transform() {}"))
	g.endChild()
	g.host.Registry = nil
	_, done, err := g.Run(t.Context(), 0, recordsOf("a"), nil)
	if wantNoBlame(t, done, err); !strings.Contains(err.Error(), "has no schema registry") {
		t.Errorf("got %v", err)
	}
}

func TestSettingsAreChecked(t *testing.T) {
	for want, change := range map[string]func(*Program){
		"name 1 to 8":          func(p *Program) { p.Outputs = nil },
		"has at most 249":      func(p *Program) { p.Outputs[0] = strings.Repeat("<", 250) },
		"choose 16 to 1024":    func(p *Program) { p.MemoryBytes = -1 },
		"may have 16 MiB":      func(p *Program) { p.Code = make([]byte, CodeBytesMax+1) },
		"needs a name without": func(p *Program) { p.Env["A=B"] = "" },
		"shorten it":           func(p *Program) { p.Env["A"] = strings.Repeat("x", EnvBytesMax) },
	} {
		p := programOf(onRecord(""))
		change(p)
		_, err := tryStart(t, p)
		wantFailure(t, err, want)
	}
}

func TestDamagedCacheIsNotTheCodesFault(t *testing.T) {
	p := programOf(testModule{}.assemble())
	p.CacheDir = filepath.Join(t.TempDir(), "cache")
	for round := range 3 {
		g, err := tryStart(t, p)
		if err != nil {
			t.Fatal(err)
		}
		wantEqual(t, g.values("a"), []string{"a"})
		files, _ := filepath.Glob(filepath.Join(p.CacheDir, "*", "*", "*"))
		if round == 0 && len(files) == 0 && !confine.CanSealExcept() {
			t.Skip("a sealed child has no cache on this system")
		}
		if len(files) != 1-round%2 { // the second start removes the damaged entry
			t.Fatalf("start %d: the cache has %q", round, files)
		}
		for _, file := range files {
			_ = os.Truncate(file, 100)
		}
	}
}

func TestTightDiskHasNoCache(t *testing.T) {
	if dir := t.TempDir(); cacheLimit(dir, 0) != cacheBytesMax || cacheLimit(dir, 1<<63-1) != 0 {
		t.Error("the limit does not follow the free space")
	}
}

func TestCacheKeepsTheEntriesThatWereUsedLast(t *testing.T) {
	dir := t.TempDir()
	other := filepath.Join(dir, "other")
	want := []string{other}
	err := os.WriteFile(other, nil, 0o600)
	for age := range 4 {
		entry, used := cacheEntry(dir, []byte{byte(age)}), time.Now().Add(-time.Duration(age)*time.Hour)
		err = errors.Join(err, os.WriteFile(filepath.Join(entry, "code"), make([]byte, 2<<20), 0o600), os.Chtimes(entry, used, used))
	}
	if err != nil {
		t.Fatal(err)
	}
	want = append(want, cacheEntry(dir, []byte{0}), cacheEntry(dir, []byte{3}))
	trimCache(dir, 5<<20)
	got, _ := filepath.Glob(filepath.Join(dir, "*"))
	slices.Sort(want)
	wantEqual(t, got, want)
}

// Waits for the registry use no CPU time, but keep the process from other transforms.
func TestRegistryCallsOfAStepHaveATimeLimit(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for stepTimeMax")
	}
	g := started(t, onRecord("for (let i = 0; i < 199; i++) registry.create('s' + i, {type: 'JSON', schema: '{}'})"))
	_, done, err := g.Run(t.Context(), 0, recordsOf("a"), nil)
	if wantNoBlame(t, done, err); !errors.Is(err, ErrUnavailable) {
		t.Errorf("got %v after %d calls", err, len(g.registry.created))
	}
}
