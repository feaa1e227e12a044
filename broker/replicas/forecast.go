package replicas

import (
	"fmt"
	"sync"
	"time"
)

const (
	// A forecast uses up to growthSamples samples, growthEvery apart. They span ten minutes, because
	// the journal takes space in large steps.
	growthEvery, growthSamples = 5 * time.Second, 120
	// forecastMax is the longest time that a forecast names.
	forecastMax = 365 * 24 * time.Hour
)

// diskGrowth measures how fast a disk would fill if no segments were freed. It reads no clock, and
// is safe for concurrent use.
type diskGrowth struct {
	mu      sync.Mutex
	samples []growthSample // the oldest first
}

type growthSample struct {
	at   time.Time
	used int64 // bytes; only differences have a meaning
}

func (g *diskGrowth) add(now time.Time, used int64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if n := len(g.samples); n == 0 || now.Sub(g.samples[n-1].at) >= growthEvery {
		g.samples = append(g.samples[max(n+1-growthSamples, 0):], growthSample{now, used})
	}
}

// timeFor returns how long the disk takes to use so many bytes, and false if it hardly grows.
func (g *diskGrowth) timeFor(bytes int64) (time.Duration, bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.samples) < 2 {
		return 0, false
	}
	// The growth counts from the lowest sample, so that a deleted topic does not hide it.
	first, last := g.samples[0], g.samples[len(g.samples)-1]
	for _, s := range g.samples {
		if s.used < first.used {
			first = s
		}
	}
	if last.used == first.used {
		return 0, false
	}
	takes := float64(max(bytes, 0)) / float64(last.used-first.used) * float64(last.at.Sub(first.at))
	return time.Duration(min(takes, float64(forecastMax))), takes < float64(forecastMax)
}

// lasts returns the time until the disk is full, if it can still free so many bytes.
func (d *Dir) lasts(freeable int64) (_ time.Duration, fills bool) {
	free, total := d.space.read()
	s := diskSpace{total: total}
	return d.growth.timeFor(free - s.bound(fullShare, fullBytesMax) + freeable)
}

// Forecast says how long this broker's disks last without uploads, as part of a sentence. frees
// says whether checked segments can leave the disks meanwhile.
func (ps *Set) Forecast(frees bool) string {
	text, shortest := "this broker's disks are not filling up at present", forecastMax
	for _, d := range ps.dirs.all {
		if d.Full() {
			return fmt.Sprintf("the disk of %s has no space left", d.Path)
		}
		var freeable int64
		if frees {
			freeable = ps.checkedBytes(d)
		}
		if lasts, fills := d.lasts(freeable); fills && lasts < shortest {
			text, shortest = fmt.Sprintf("at the present rate, the disk of %s lasts %s", d.Path, roughly(lasts)), lasts
		}
	}
	return text
}

// roughly formats an estimate.
func roughly(d time.Duration) string {
	switch {
	case d < 2*time.Minute:
		return "less than 2 minutes"
	case d < 2*time.Hour:
		return fmt.Sprintf("about %d minutes", int(d.Minutes()))
	case d < 48*time.Hour:
		return fmt.Sprintf("about %d hours", int(d.Hours()))
	}
	return fmt.Sprintf("about %d days", int(d.Hours())/24)
}
