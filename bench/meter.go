package main

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"time"

	"tidewater/internal/devenv/run"
)

// ticksPerSecond is the unit of CPU times in /proc (USER_HZ, 100 on Linux).
const ticksPerSecond = 100

// The indexes in run.Stat of the CPU times of a process, then of its children that have ended.
const ownTimesAt, childTimesAt, timesEnd = 11, 13, 15

// statSeconds adds up the CPU times of a process before an index of run.Stat.
func statSeconds(pid, end int) (seconds float64, _ error) {
	f := run.Stat(pid)
	if len(f) < end || f[0] == "Z" {
		return 0, fmt.Errorf("process %d has ended", pid)
	}
	for _, field := range f[ownTimesAt:end] {
		ticks, err := strconv.ParseFloat(field, 64)
		if err != nil {
			return 0, fmt.Errorf("read /proc/%d/stat: %w", pid, err)
		}
		seconds += ticks / ticksPerSecond
	}
	return seconds, nil
}

// readCPU returns the user and system CPU seconds of a process and its children, such as the
// workers of tables. Children that have ended count, too.
func readCPU(pid int) (float64, error) {
	seconds, err := statSeconds(pid, timesEnd)
	for _, child := range run.Children(pid) {
		more, _ := readCPU(child) // it may have just ended
		seconds += more
	}
	return seconds, err
}

// readMachineCPU returns the CPU seconds that all processes have used, and the steal time: the
// seconds for which the hypervisor withheld a CPU from this virtual machine. Steal time pauses all
// processes and shows up in the tail latency.
func readMachineCPU() (used, withheld float64) {
	text, err := os.ReadFile("/proc/stat")
	if err != nil {
		return 0, 0
	}
	line, _, _ := strings.Cut(string(text), "\n")
	for i, f := range strings.Fields(line) {
		v, _ := strconv.ParseFloat(f, 64)
		switch i {
		case 0, 4, 5, 9, 10: // the name, idle, waiting for I/O, guests (counted in user)
		case 8:
			withheld = v / ticksPerSecond
		default:
			used += v / ticksPerSecond
		}
	}
	return used, withheld
}

// memory returns a process's memory counters in bytes, including VmRSS (resident), VmHWM (peak
// resident), RssAnon (anonymous) and RssFile (file-backed, such as the binary). The first three
// include the children that run, without the binary that they share. VmHWM is a sum of peaks.
func memory(pid int) (map[string]float64, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return nil, err
	}
	out := map[string]float64{}
	for line := range strings.Lines(string(text)) {
		f := strings.Fields(line)
		if len(f) == 3 && f[2] == "kB" {
			v, _ := strconv.ParseFloat(f[1], 64)
			out[strings.TrimSuffix(f[0], ":")] = v * 1024
		}
	}
	for _, child := range run.Children(pid) {
		m, _ := memory(child) // it may have just ended
		out["RssAnon"] += m["RssAnon"]
		out["VmRSS"] += m["VmRSS"] - m["RssFile"]
		out["VmHWM"] += m["VmHWM"] - m["RssFile"]
	}
	return out, nil
}

// meter measures time and CPU between its start and its stop.
type meter struct {
	procs    []*run.Process
	at       time.Time
	cpu      []float64
	own      float64
	machine  float64
	withheld float64
}

// cpuUsage is the time and the CPU seconds that a meter measured. own is the CPU of this program,
// and other is the CPU of everything except this program and the measured processes.
type cpuUsage struct {
	took     time.Duration
	cpu      []float64 // by process, in the order given
	own      float64
	other    float64
	withheld float64 // steal time
}

func startMeter(procs ...*run.Process) *meter {
	m := &meter{procs: procs, at: time.Now()}
	m.machine, m.withheld = readMachineCPU()
	m.cpu, m.own = m.read()
	return m
}

func (m *meter) read() ([]float64, float64) {
	out := make([]float64, len(m.procs))
	for i, p := range m.procs {
		out[i], _ = readCPU(p.PID()) // if the process died, the benchmark fails elsewhere
	}
	own, _ := statSeconds(os.Getpid(), childTimesAt)
	return out, own
}

func (m *meter) stop() cpuUsage {
	cpu, own := m.read()
	machine, withheld := readMachineCPU()
	u := cpuUsage{took: time.Since(m.at), cpu: cpu, own: own - m.own, other: machine - m.machine - (own - m.own)}
	u.withheld = withheld - m.withheld
	for i := range cpu {
		u.cpu[i] -= m.cpu[i]
		u.other -= u.cpu[i]
	}
	return u
}

// addOther adds the CPU use of unrelated processes to a result. A high value makes the result
// unreliable.
func (u cpuUsage) addOther(r *result) *result {
	return r.add("others on the machine used", fmt.Sprintf("of %d cores", runtime.NumCPU()), max(0, u.other/u.took.Seconds()))
}

// fetchSources are the labels of tidewater_fetch_bytes_total.
var fetchSources = []string{"memory", "disk", "cache", "bucket"}

// addSources adds to a result the percentage of fetched bytes that came from each source.
func addSources(r *result, before, after map[string]float64) *result {
	var shares []float64
	var sum float64
	for _, s := range fetchSources {
		name := fmt.Sprintf("tidewater_fetch_bytes_total{source=%q}", s)
		shares = append(shares, after[name]-before[name])
		sum += after[name] - before[name]
	}
	for i, s := range fetchSources {
		if shares[i] > 0 {
			r.add("from "+s, "%", 100*shares[i]/sum)
		}
	}
	return r
}

// writtenBytes returns how many bytes a process has written to the disk.
func writtenBytes(pid int) int64 { return int64(readIO(pid)["write_bytes"]) }

// readIO returns the counters of /proc/PID/io.
func readIO(pid int) map[string]float64 {
	out := map[string]float64{}
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/io", pid)) // without permission, all values are 0
	for line := range strings.Lines(string(text)) {
		var name string
		var v float64
		if _, err := fmt.Sscanf(line, "%s %f", &name, &v); err == nil {
			out[strings.TrimSuffix(name, ":")] = v
		}
	}
	return out
}

// dirBytes returns the total size of the files below a directory. It skips those that vanish.
func dirBytes(dir string) (sum int64) {
	list, _ := os.ReadDir(dir)
	for _, e := range list {
		if e.IsDir() {
			sum += dirBytes(filepath.Join(dir, e.Name()))
		} else if in, err := e.Info(); err == nil {
			sum += in.Size()
		}
	}
	return sum
}

// counter counts bytes and keeps the first error.
type counter struct {
	mu    sync.Mutex
	bytes float64
	err   error
}

func (c *counter) add(err error, n float64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err == nil {
		c.bytes += n
	} else if c.err == nil {
		c.err = err
	}
}

func (c *counter) get() (float64, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.bytes, c.err
}
