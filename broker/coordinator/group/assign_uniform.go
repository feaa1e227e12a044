package group

import (
	"maps"
	"slices"

	"tidewater/internal/record"
)

// assignUniform gives all members the same number of partitions, as far as their subscriptions
// allow, and moves as few partitions as possible. It prefers to give a partition to a member in the
// rack of one of its replicas.
func assignUniform(members []memberSpec, parts layout) [][]ref {
	u := &uniform{members: members, parts: parts, out: make([][]ref, len(members))}
	if len(members) == 0 {
		return u.out
	}
	same := !slices.ContainsFunc(members, func(m memberSpec) bool { return !slices.Equal(m.topics, members[0].topics) })
	taken := u.keep()
	for _, t := range slices.SortedFunc(maps.Keys(parts.partitions), compareTopics) {
		for p := range parts.partitions[t] {
			if r := (ref{t, p}); !taken[r] {
				u.free = append(u.free, r)
			}
		}
	}
	if same {
		u.fillEven()
	} else {
		u.fillUneven()
	}
	for _, refs := range u.out {
		slices.SortFunc(refs, ref.compare)
	}
	return u.out
}

type uniform struct {
	members []memberSpec
	parts   layout
	out     [][]ref
	free    []ref
	steps   int // members and partitions that even has compared
}

// evenStepsMax limits the balancing of members with different topics, which runs under the lock of
// all groups. All partitions have a member before it starts, and the next epoch continues it.
const evenStepsMax = 100_000_000

// keep leaves members the partitions that they have and still read.
func (u *uniform) keep() (taken map[ref]bool) {
	taken = map[ref]bool{}
	for i := range u.members {
		m := &u.members[i]
		for _, r := range m.had {
			if !taken[r] && u.parts.exists(r) && m.reads(r.topic) {
				taken[r] = true
				u.out[i] = append(u.out[i], r)
			}
		}
	}
	return taken
}

// near reports whether a member is in a rack of the partition's replicas.
func (u *uniform) near(member int, r ref) bool {
	rack := u.members[member].rack
	return rack != "" && u.parts.racks != nil && slices.Contains(u.parts.racks(r), rack)
}

// fillEven is for members that all read the same topics. Each gets the same number, and the
// remainder goes to members that already have one more.
func (u *uniform) fillEven() {
	total := len(u.free)
	for _, refs := range u.out {
		total += len(refs)
	}
	quota, extra := total/len(u.members), total%len(u.members)
	room := make([]int, len(u.members))
	for i, refs := range u.out {
		room[i] = quota
		if len(refs) > quota && extra > 0 {
			room[i]++
			extra--
		}
		if surplus := len(refs) - room[i]; surplus > 0 {
			slices.SortStableFunc(refs, func(a, b ref) int { return flag(u.near(i, b)) - flag(u.near(i, a)) })
			u.free = append(u.free, refs[room[i]:]...)
			u.out[i] = refs[:room[i]]
		}
		room[i] -= len(u.out[i])
	}
	for i := 0; extra > 0; i++ {
		if len(u.out[i]) <= quota && room[i] == quota-len(u.out[i]) {
			room[i]++
			extra--
		}
	}
	u.fillNear(room)
	next := 0
	for _, r := range u.free {
		for room[next] == 0 {
			next++
		}
		room[next]--
		u.out[next] = append(u.out[next], r)
	}
}

func flag(b bool) int {
	if b {
		return 1
	}
	return 0
}

// fillNear gives free partitions to members in their racks that may get more.
func (u *uniform) fillNear(room []int) {
	byRack := map[string][]int{}
	for i := range u.members {
		if rack := u.members[i].rack; rack != "" && room[i] > 0 {
			byRack[rack] = append(byRack[rack], i)
		}
	}
	if len(byRack) == 0 || u.parts.racks == nil {
		return
	}
	u.free = slices.DeleteFunc(u.free, func(r ref) bool {
		for _, rack := range u.parts.racks(r) {
			if near := byRack[rack]; len(near) > 0 {
				i := near[0]
				u.out[i] = append(u.out[i], r)
				if room[i]--; room[i] == 0 {
					byRack[rack] = near[1:]
				}
				return true
			}
		}
		return false
	})
}

// fillUneven is for members that read different topics. A free partition goes to the reader with
// the fewest, and partitions with few readers come first. Then partitions move from readers with
// more to readers with fewer, as long as that reduces a difference.
func (u *uniform) fillUneven() {
	readers := map[record.TopicID][]int{}
	for i := range u.members {
		for _, t := range u.members[i].topics {
			readers[t] = append(readers[t], i)
		}
	}
	slices.SortStableFunc(u.free, func(a, b ref) int { return len(readers[a.topic]) - len(readers[b.topic]) })
	for _, r := range u.free {
		to := u.least(readers[r.topic], r)
		u.out[to] = append(u.out[to], r)
	}
	topics := slices.SortedFunc(maps.Keys(readers), compareTopics)
	for moved := true; moved; {
		moved = false
		for _, t := range topics {
			for u.steps < evenStepsMax && u.even(t, readers[t]) {
				moved = true
			}
		}
	}
}

// least returns the reader with the fewest partitions. If there are several, it prefers one that is
// near.
func (u *uniform) least(readers []int, r ref) int {
	var racks []string
	if u.parts.racks != nil {
		racks = u.parts.racks(r) // once, because it allocates
	}
	near := func(i int) bool { return u.members[i].rack != "" && slices.Contains(racks, u.members[i].rack) }
	best := readers[0]
	for _, i := range readers[1:] {
		if n := len(u.out[i]) - len(u.out[best]); n < 0 || n == 0 && near(i) && !near(best) {
			best = i
		}
	}
	return best
}

// even moves one partition of a topic, from the reader with the most partitions to the one with the
// fewest. These moves end, because each reduces the sum of the squares.
func (u *uniform) even(topic record.TopicID, readers []int) bool {
	most, place := -1, 0
	u.steps += 2 * len(readers)
	for _, i := range readers {
		if most >= 0 && len(u.out[i]) <= len(u.out[most]) {
			continue
		}
		if at := slices.IndexFunc(u.out[i], func(r ref) bool { return r.topic == topic }); at >= 0 {
			most, place = i, at
			u.steps += at
		} else {
			u.steps += len(u.out[i])
		}
	}
	if most < 0 {
		return false
	}
	r := u.out[most][place]
	to := u.least(readers, r)
	if len(u.out[most])-len(u.out[to]) < 2 {
		return false
	}
	u.out[most] = slices.Delete(u.out[most], place, place+1)
	u.out[to] = append(u.out[to], r)
	return true
}
