package scheduler

import (
	"container/list"
	"time"
)

type job struct {
	serial *Serial
	user   string
	run    func()
}

// queue has the jobs of one class.
type queue struct {
	turns            list.List                // of *userJobs, none of them empty; the next user first
	byUser           map[string]*list.Element // of turns
	waiting, running int
	workers          int            // without the spare ones
	runningFor       map[string]int // by user; it has no zeros
	// resuming has the jobs that wait for a worker after their Yield. Their run wakes them.
	resuming []job
	// passed counts the jobs that have started since one of this queue could.
	passed int
}

type userJobs struct {
	name string
	jobs list.List // of job; the oldest first
}

// hasWorker reports whether a job of a user can get a worker. quick says that its Serial has had no
// slow job lately. Such jobs get only half of the spare workers, because they may turn out slow.
func (q *queue) hasWorker(user string, quick bool) bool {
	spare := q.workers / spareShare
	switch {
	case q.runningFor[user] == 0:
		return q.running < q.workers+spare
	case quick:
		return q.running < q.workers+spare/2
	}
	return q.running < q.workers
}

// admits reports whether a job can get a worker.
func (q *queue) admits(j job, now time.Time) bool {
	return q.hasWorker(j.user, now.After(j.serial.slowUntil))
}

// count adds to the workers that a user has.
func (q *queue) count(user string, workers int) {
	q.running += workers
	if q.runningFor[user] += workers; q.runningFor[user] == 0 {
		delete(q.runningFor, user)
	}
}

func (q *queue) push(j job) {
	user := j.user
	if q.byUser[user] == nil {
		q.byUser[user] = q.turns.PushBack(&userJobs{name: user})
	}
	q.byUser[user].Value.(*userJobs).jobs.PushBack(j)
	q.waiting++
	j.serial.queued++
}

// firstIdle returns the first job whose Serial runs no other job, and which can get a worker.
func (q *queue) firstIdle(now time.Time) (user, first *list.Element) {
	for user = q.turns.Front(); user != nil; user = user.Next() {
		if !q.hasWorker(user.Value.(*userJobs).name, true) {
			continue
		}
		for first = user.Value.(*userJobs).jobs.Front(); first != nil; first = first.Next() {
			if j := first.Value.(job); j.serial.running == nil && q.admits(j, now) {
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
	j.serial.queued--
	if q.waiting--; u.jobs.Len() > 0 {
		q.turns.MoveToBack(user)
	} else {
		q.turns.Remove(user)
		delete(q.byUser, u.name)
	}
	return j
}

// drop takes all jobs of a Serial out of the queue.
func (q *queue) drop(serial *Serial) {
	for user, u := range q.byUser { // the order does not matter
		jobs := &u.Value.(*userJobs).jobs
		for e := jobs.Front(); e != nil; {
			next := e.Next()
			if e.Value.(job).serial == serial {
				jobs.Remove(e)
				q.waiting--
				serial.queued--
			}
			e = next
		}
		if jobs.Len() == 0 {
			q.turns.Remove(u)
			delete(q.byUser, user)
		}
	}
}
