package scheduler

import "container/list"

type job struct {
	serial *Serial
	run    func()
}

// queue has the jobs of one class. The zero value is empty.
type queue struct {
	turns            list.List // of *userJobs, none of them empty; the next user first
	byUser           map[string]*userJobs
	waiting, running int
	// resuming has a channel for each job that waits for a worker after its Yield.
	resuming []chan struct{}
	// passed counts the jobs that have started since one of this queue could.
	passed int
}

type userJobs struct {
	name string
	jobs list.List // of job; the oldest first
}

func (q *queue) push(user string, j job) {
	if q.byUser == nil {
		q.byUser = map[string]*userJobs{}
	}
	if q.byUser[user] == nil {
		q.byUser[user] = &userJobs{name: user}
		q.turns.PushBack(q.byUser[user])
	}
	q.byUser[user].jobs.PushBack(j)
	q.waiting++
}

// next returns the first job that may start and its user, or nil. It drops the jobs of closed
// Serials on its way.
func (q *queue) next() (user, first *list.Element) {
	for {
		if user, first = q.firstIdle(); first == nil || !first.Value.(job).serial.closed {
			return user, first
		}
		q.remove(user, first)
	}
}

// firstIdle returns the first job whose Serial runs no other job.
func (q *queue) firstIdle() (user, first *list.Element) {
	for user = q.turns.Front(); user != nil; user = user.Next() {
		for first = user.Value.(*userJobs).jobs.Front(); first != nil; first = first.Next() {
			if first.Value.(job).serial.running == nil {
				return user, first
			}
		}
	}
	return nil, nil
}

// remove takes a job out of the queue, and ends its user's turn.
func (q *queue) remove(user, element *list.Element) job {
	u := user.Value.(*userJobs)
	j := u.jobs.Remove(element).(job)
	if q.waiting--; u.jobs.Len() > 0 {
		q.turns.MoveToBack(user)
	} else {
		q.turns.Remove(user)
		delete(q.byUser, u.name)
	}
	return j
}
