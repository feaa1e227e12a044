package scheduler

import (
	"container/list"
	"time"
)

type job struct {
	serial *Serial
	user   string
	run    func()

	queue             *queue // nil unless the job waits there
	inQueue, inSerial *list.Element
}

// queue has the jobs of one class.
type queue struct {
	turns            list.List // of *userJobs, none of them empty; the next user first
	byUser           map[string]*userJobs
	waiting, running int
	workers          int            // without the spare ones
	runningFor       map[string]int // by user; it has no zeros
	// resuming has the jobs that wait for a worker after their Yield. Their run wakes them.
	resuming []*job
	// passed counts the jobs that have started since one of this queue could.
	passed int
}

type userJobs struct {
	turn *list.Element // in queue.turns
	jobs list.List     // of *job; the oldest first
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
func (q *queue) admits(j *job, now time.Time) bool {
	return q.hasWorker(j.user, now.After(j.serial.slowUntil))
}

// count adds to the workers that a user has.
func (q *queue) count(user string, workers int) {
	q.running += workers
	if q.runningFor[user] += workers; q.runningFor[user] == 0 {
		delete(q.runningFor, user)
	}
}

func (q *queue) push(j *job) {
	u := q.byUser[j.user]
	if u == nil {
		u = &userJobs{}
		u.turn, q.byUser[j.user] = q.turns.PushBack(u), u
	}
	j.queue, j.inQueue, j.inSerial = q, u.jobs.PushBack(j), j.serial.queued.PushBack(j)
	q.waiting++
}

// next returns the first job whose Serial runs no other job, and which can get a worker; or nil.
func (q *queue) next(now time.Time) *job {
	for user := q.turns.Front(); user != nil; user = user.Next() {
		jobs := &user.Value.(*userJobs).jobs
		if !q.hasWorker(jobs.Front().Value.(*job).user, true) {
			continue
		}
		for e := jobs.Front(); e != nil; e = e.Next() {
			if j := e.Value.(*job); j.serial.running == nil && q.admits(j, now) {
				return j
			}
		}
	}
	return nil
}

// take removes a job that starts, and ends its user's turn.
func (q *queue) take(j *job) {
	q.turns.MoveToBack(q.byUser[j.user].turn)
	j.remove()
}

// remove takes a job out of its queue. It returns false if the job has left that already.
func (j *job) remove() bool {
	q := j.queue
	if q == nil {
		return false
	}
	u := q.byUser[j.user]
	u.jobs.Remove(j.inQueue)
	j.serial.queued.Remove(j.inSerial)
	if j.queue, q.waiting = nil, q.waiting-1; u.jobs.Len() == 0 {
		q.turns.Remove(u.turn)
		delete(q.byUser, j.user)
	}
	return true
}
