package group

import (
	"fmt"
	"slices"
	"testing"
)

// crowd are members of processes, named p0-0, p0-1, p1-0 …
func crowd(threads ...int) (out []*streamsMember) {
	for p, n := range threads {
		for i := range n {
			out = append(out, &streamsMember{id: fmt.Sprintf("p%d-%d", p, i), process: fmt.Sprint("p", p)})
		}
	}
	return out
}

// assigned makes targets, and checks what must hold of any: each task is worked on once
// and copied as often as can be, and no process has it twice.
func assigned(t *testing.T, members []*streamsMember, partitions int32, standbys int) {
	t.Helper()
	top := testTopology("count", 0) // "1" has a state, "0" has none
	targets := assignTasks(members, &plan{tasks: map[string]int32{"0": partitions, "1": partitions}}, top, standbys)
	processes := map[string]int{}
	for _, m := range members {
		processes[m.process]++
	}
	worked, copied, in := map[task]int{}, map[task]int{}, map[string]map[task]bool{}
	for i, ts := range targets {
		members[i].target = ts
		p := members[i].process
		if in[p] == nil {
			in[p] = map[task]bool{}
		}
		for role, list := range ts {
			for _, one := range list {
				if in[p][one] {
					t.Errorf("process %s has %v twice", p, one)
				}
				in[p][one] = true
				if role == activeRole {
					worked[one]++
				} else {
					copied[one]++
				}
			}
		}
	}
	for _, sub := range []string{"0", "1"} {
		for n := range partitions {
			one := task{subtopology: sub, partition: n}
			want := min(standbys, len(processes)-1)
			if sub == "0" {
				want = 0
			}
			if worked[one] != 1 || copied[one] != want {
				t.Errorf("%v is worked on %d times, copied %d times, not %d", one, worked[one], copied[one], want)
			}
		}
	}
	if len(worked) != int(2*partitions) {
		t.Errorf("%d tasks are worked on", len(worked))
	}
}

func spread(members []*streamsMember, role int) (least, most int) {
	counts := make([]int, len(members))
	for i, m := range members {
		counts[i] = len(m.target[role])
	}
	return slices.Min(counts), slices.Max(counts)
}

// moved counts the active tasks that have another thread than before.
func moved(before map[task]string, members []*streamsMember) (n int, now map[task]string) {
	now = map[task]string{}
	for _, m := range members {
		for _, t := range m.target[activeRole] {
			now[t] = m.id
			if was := before[t]; was != "" && was != m.id {
				n++
			}
		}
	}
	return n, now
}

// Shows that tasks are shared out evenly, and that who comes or goes moves no more of
// them than it must.
func TestTasksAreSharedOut(t *testing.T) {
	members := crowd(1, 1)
	assigned(t, members, 6, 0)
	_, before := moved(nil, members)
	if least, most := spread(members, activeRole); least != 6 || most != 6 {
		t.Errorf("two members have %d to %d of 12 tasks", least, most)
	}
	assigned(t, members, 6, 0)
	if n, _ := moved(before, members); n != 0 {
		t.Errorf("%d tasks moved for nothing", n)
	}
	three := append(members, crowd(0, 0, 1)...)
	assigned(t, three, 6, 0)
	n, before := moved(before, three)
	if least, most := spread(three, activeRole); n != 4 || least != 4 || most != 4 {
		t.Errorf("a third member moved %d tasks; each has %d to %d", n, least, most)
	}
	for sub := range 2 { // partitions stay together, so that both subtopologies move
		if len(slices.DeleteFunc(slices.Clone(three[2].target[activeRole]), func(x task) bool { return x.subtopology != fmt.Sprint(sub) })) != 2 {
			t.Errorf("the third member has %v", three[2].target[activeRole])
		}
	}
	two := three[1:]
	assigned(t, two, 6, 0)
	if n, _ := moved(before, two); n != 4 {
		t.Errorf("%d tasks moved when the first member went", n)
	}
}

// Shows that a process with more threads works on more tasks, that a second process takes
// its share although no thread of the first had more than one, and that copies are
// kept elsewhere.
func TestProcessesHaveTheirShare(t *testing.T) {
	members := crowd(4)
	assigned(t, members, 2, 1) // there is nowhere to copy to
	members = append(members, crowd(0, 4)...)
	assigned(t, members, 2, 1)
	if least, most := spread(members[:4], activeRole); least != 0 || most != 1 {
		t.Errorf("threads of the first process have %d to %d tasks", least, most)
	}
	first, second := 0, 0
	for i, m := range members {
		if i < 4 {
			first += len(m.target[activeRole])
		} else {
			second += len(m.target[activeRole])
		}
	}
	if first != 2 || second != 2 {
		t.Errorf("two equal processes work on %d and %d tasks", first, second)
	}
	uneven := crowd(1, 3)
	assigned(t, uneven, 4, 1)
	if n := len(uneven[0].target[activeRole]); n != 2 {
		t.Errorf("one of four threads works on %d of 8 tasks", n)
	}
}

// Shows that a task goes to who keeps a copy of its state when its member is gone.
func TestCopiesTakeOver(t *testing.T) {
	members := crowd(1, 1, 1)
	assigned(t, members, 6, 1)
	lost := members[0].target[activeRole]
	copies := map[task]string{}
	for _, m := range members {
		for _, one := range m.target[standbyRole] {
			copies[one] = m.id
		}
	}
	assigned(t, members[1:], 6, 1)
	took := 0
	for _, one := range lost {
		for _, m := range members[1:] {
			if m.id == copies[one] && m.target.has(activeRole, one) {
				took++
			}
		}
	}
	if stateful := len(slices.DeleteFunc(slices.Clone(lost), func(x task) bool { return x.subtopology == "0" })); took < stateful || stateful == 0 {
		t.Errorf("%d of %d tasks with a state went to who had a copy", took, stateful)
	}
}

func BenchmarkAssignTasks(b *testing.B) {
	members := crowd(slices.Repeat([]int{4}, 50)...)
	p := &plan{tasks: map[string]int32{"0": 1000, "1": 1000}}
	for b.Loop() {
		assignTasks(members, p, testTopology("count", 0), 1)
	}
}
