package archive

import "time"

// Periods say how long objects stay that no manifest needs.
type Periods struct {
	// Grace is for all such objects. Window is for restore points, and for segments that retention has
	// retired.
	Grace, Window time.Duration
}

// AtLeast returns p with the periods of least where those are longer. least may be nil.
func (p Periods) AtLeast(least func() Periods) Periods {
	if least != nil {
		l := least()
		p = Periods{Grace: max(p.Grace, l.Grace), Window: max(p.Window, l.Window)}
	}
	return p
}

func (c *Config) periods() Periods {
	return Periods{Grace: c.Grace, Window: c.Window}.AtLeast(c.Least)
}

func (c *HousekeeperConfig) periods() Periods {
	return Periods{Grace: c.TopicGrace, Window: c.Window}.AtLeast(c.Least)
}
