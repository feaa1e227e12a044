package peer

import (
	"slices"
	"testing"
)

// A peer is up while both ways work, by the table of what was heard when.
func TestPulse(t *testing.T) {
	fresh := func() *failureDetector {
		p := newFailureDetector(100)
		p.connect(7)
		p.echo(1000, 1000)
		p.say(7, 1, true, 1010)
		return &p
	}
	for _, c := range []struct {
		name string
		do   func(p *failureDetector)
		at   int64
		up   bool
	}{
		{"both ways", func(*failureDetector) {}, 1050, true},
		{"our pings do not come back", func(p *failureDetector) { p.say(7, 2, true, 1190) }, 1200, false},
		{"an old ping comes back late", func(p *failureDetector) { p.say(7, 2, true, 1990); p.echo(1001, 1990) }, 2000, false},
		{"nothing was said for long", func(p *failureDetector) { p.echo(1050, 1050); p.echo(1100, 1100); p.echo(1150, 1150) }, 1200, false},
		{"its pings do not come back", func(p *failureDetector) { p.say(7, 2, false, 1040) }, 1050, false},
		{"an older word comes later", func(p *failureDetector) { p.say(7, 9, true, 1030); p.say(7, 8, false, 1040) }, 1050, true},
		{"the word of another process", func(p *failureDetector) { p.say(8, 9, false, 1040) }, 1050, true},
		{"another process", func(p *failureDetector) { p.connect(8) }, 1050, false},
		{"the same process again", func(p *failureDetector) { p.fail(); p.connect(7) }, 1050, true},
		{"no connection to be had", func(p *failureDetector) { p.fail() }, 1050, false},
	} {
		p := fresh()
		if c.do(p); p.up(c.at) != c.up {
			t.Errorf("%s: up is %v", c.name, !c.up)
		}
	}
}

// A peer answers after the given silences, and then not any more.
func TestLateAnswersWidenTheWindow(t *testing.T) {
	for name, c := range map[string]struct {
		silences []int64
		window   int64
	}{
		"punctual":         {[]int64{20, 50}, 100},
		"almost too late":  {[]int64{90}, 180},
		"late":             {[]int64{150}, 300},
		"distant":          {append([]int64{700}, slices.Repeat([]int64{60}, 2*calmWindows)...), 120},
		"later":            {[]int64{150, 700, 150}, 800},
		"really away":      {[]int64{800}, 100},
		"late for long":    {slices.Repeat([]int64{300}, 100), 600},
		"calm after delay": {append([]int64{700}, slices.Repeat([]int64{50}, 2*calmWindows)...), 100},
	} {
		p, now := newFailureDetector(100), int64(0)
		p.connect(7)
		p.echo(now, now)
		for _, silence := range c.silences {
			now += silence
			p.echo(now, now)
		}
		if p.say(7, 1, true, now); !p.up(now+c.window-1) || p.up(now+c.window) {
			t.Errorf("%s: the window is %d, want %d", name, p.windowAt(now), c.window)
		}
		if p.fail(); p.up(now) {
			t.Errorf("%s: the peer is up after a refused connection", name)
		}
	}
}

// The machine of three brokers stood for 1.6 s. Each of them then declared both others down.
func TestOwnPauseIsNoSilenceOfThePeer(t *testing.T) {
	for pause, want := range map[int64]bool{200: true, 700: true, 800: false} {
		p := newFailureDetector(100)
		p.connect(7)
		p.tick(0)
		p.echo(0, 0)
		p.say(7, 1, true, 0)
		before := p.up(pause)
		if p.tick(pause); before != want || p.up(pause) != want {
			t.Errorf("after a pause of %d, up is %v before the tick and %v after it", pause, before, p.up(pause))
		}
		for now := pause; now <= 2*pause; now += 10 {
			p.tick(now)
		}
		if p.up(2 * pause) {
			t.Errorf("after a pause of %d, a silent peer stays up", pause)
		}
	}
}

func TestOverloadWidensTheWindowInAdvance(t *testing.T) {
	p := newFailureDetector(100)
	p.connect(7)
	p.echo(0, 0)
	p.say(7, 1, true, 0)
	if p.expectDelays(0); !p.up(399) || p.up(400) || p.windowAt(calmWindows*100) != 100 {
		t.Errorf("the window is %d, and later %d; want 400 and 100", p.windowAt(0), p.windowAt(calmWindows*100))
	}
}
