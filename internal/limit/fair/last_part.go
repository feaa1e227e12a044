package fair

// The last part of a limit has room for lastPartOwners, each with one lastPartShare of the limit.
const lastPartOwners, lastPartShare = 8, 128

// LastPart rations the last sixteenth of a limit whose contents have no owners, such as topics. So
// one user cannot take all of it. The zero value is ready. It is not safe for concurrent use.
type LastPart struct {
	taken map[Owner]int64
}

// Growth is a wish to add More to a Limit, of which so much is Used.
type Growth struct {
	Used, More, Limit int64
	// Planners is how many processes can add to the limit at the same time, each with a LastPart of
	// its own. 0 means 1.
	Planners int64
}

// ration returns how much of the last part each planner gives an owner. 0 is no limit.
func (g Growth) ration() int64 {
	whole := g.Limit / lastPartShare
	// An owner gets a ration from each planner. It can get nearly as many again with steps that arrive
	// together just before the last part. The sum must leave something for others.
	return min(whole, max(whole*(lastPartOwners-1)/(2*max(g.Planners, 1)-1), 1))
}

// after returns how much of the last part an owner would have. Nobody reports what it frees, but it
// cannot have more than all owners together.
func (l *LastPart) after(who Owner, g Growth) int64 {
	start := BeforeLastPart(g.Limit)
	ofAll := max(g.Used-start, 0)
	return min(l.taken[who], ofAll) + max(g.Used+g.More-start, 0) - ofAll
}

// Fits reports whether a growth stays within a client's ration. The caller checks the limit itself.
func (l *LastPart) Fits(c Client, g Growth) bool {
	ration := g.ration()
	// No planner sees the steps that the others have just allowed. So a large step must fit even if
	// all of them take it.
	if ration > 0 && g.More > ration && g.Used+g.More*g.Planners > BeforeLastPart(g.Limit)+ration {
		return false
	}
	return ration == 0 || l.after(c.Owner(), g) <= ration
}

// Add records a client's growth.
func (l *LastPart) Add(c Client, g Growth) {
	switch has := l.after(c.Owner(), g); {
	case has == 0:
		delete(l.taken, c.Owner())
	case l.taken == nil:
		l.taken = map[Owner]int64{c.Owner(): has}
	default:
		l.taken[c.Owner()] = has
	}
}

// BeforeLastPart returns how much of a limit is not rationed.
func BeforeLastPart(limit int64) int64 { return limit - limit/lastPartShare*lastPartOwners }
