package move

import (
	"context"
	"errors"
	"fmt"
	"time"

	"tidewater/internal/objstore"
)

// Store is the bucket that decides, wherever moves take it. During a pause its calls wait.
type Store struct {
	*follower
	// pinned makes the calls fail once era has ended.
	pinned bool
	era    int
	// answered is the ID of the move that Attend has confirmed, and warned that of its last warning.
	answered, warned string
}

var _ objstore.Store = (*Store)(nil)

// NewStore returns a store that begins at cfg.Home. It makes no request.
func NewStore(cfg Config) *Store { return &Store{follower: newFollower(cfg)} }

// errLeft is the error of a pinned store after a switch. A write may have been copied before it.
var errLeft = fmt.Errorf("%w: the cluster has just moved to another bucket; try again", objstore.ErrUnavailable)

// Pin returns the bucket in use, with a store that does not follow. It is for callers that write
// the bucket's URL into objects. left reports that the store has begun to fail for good. Pin makes
// no request.
func (s *Store) Pin() (b Bucket, left func() bool) {
	v := s.view.Load()
	return Bucket{v.URL, &Store{follower: s.follower, pinned: true, era: v.era}}, func() bool { return s.view.Load().era != v.era }
}

// Known returns the URL of the bucket in use, and its newest step. It makes no request.
func (s *Store) Known() (string, Step) {
	v := s.view.Load()
	return v.URL, v.step
}

// Locate returns the URL of the bucket that decides. It waits for the end of a pause.
func (s *Store) Locate(ctx context.Context) (string, error) {
	v, err := s.before(ctx)
	if err != nil {
		return "", err
	}
	return v.URL, nil
}

// Await waits for the end of a pause, or of the context, and reports whether a move was under way.
// Without a move it makes no request.
func (s *Store) Await(ctx context.Context) (moving bool) {
	if moving = s.view.Load().step.moving(); moving {
		_, _ = s.after(ctx) // the caller's next request fails for the same reason
	}
	return moving
}

// before returns the view for a new request. The view may be out of date: after finds that out.
func (s *Store) before(ctx context.Context) (*view, error) {
	v, err := s.within(ctx, s.cfg.Lease)
	if err != nil {
		return nil, err
	}
	return s.unpaused(ctx, v)
}

// after returns a view that was true after a request had ended, and is not paused.
func (s *Store) after(ctx context.Context) (*view, error) {
	// No pause begins within the lease of a look that found no move.
	if v := s.view.Load(); !v.step.moving() && s.age(v) < s.cfg.Lease {
		return v, nil
	}
	v, err := s.look(ctx)
	if err != nil {
		return nil, err
	}
	return s.unpaused(ctx, v)
}

// do makes a request until its result counts.
func (s *Store) do(ctx context.Context, writes bool, request func(objstore.Store) error) error {
	for {
		v, err := s.before(ctx)
		if err != nil {
			return err
		}
		if s.pinned && v.era != s.era {
			return errLeft
		}
		if writes {
			// A restore must find this write even if the old bucket is lost.
			if err := s.arrive(ctx, v); err != nil {
				return err
			}
		}
		result := request(v.Store)
		if errors.Is(result, objstore.ErrUnavailable) || s.cfg.Fault.TrustLateResult {
			return result // it promises nothing
		}
		now, err := s.after(ctx)
		if err != nil {
			// The request may have had its effect, so no other kind of error is true.
			return fmt.Errorf("%w: check for a bucket move: %v", objstore.ErrUnavailable, err)
		}
		if now.era == v.era {
			return result
		}
	}
}

// Put implements objstore.Store.
func (s *Store) Put(ctx context.Context, key string, body []byte) error {
	return s.do(ctx, true, func(in objstore.Store) error { return in.Put(ctx, key, body) })
}

// PutIfAbsent implements objstore.Store. After a switch it may find its own object.
func (s *Store) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	return s.do(ctx, true, func(in objstore.Store) error { return in.PutIfAbsent(ctx, key, body) })
}

// PutStreamIfAbsent implements objstore.Store.
func (s *Store) PutStreamIfAbsent(ctx context.Context, key string, body objstore.Stream) error {
	return s.do(ctx, true, func(in objstore.Store) error { return in.PutStreamIfAbsent(ctx, key, body) })
}

// Get implements objstore.Store.
func (s *Store) Get(ctx context.Context, key string, offset, length int64) (body []byte, err error) {
	// The bytes of a constant key are right in any bucket, so consumers do not wait for a pause.
	if v := s.view.Load(); v.step.moving() && constant(key) {
		if body, err := v.Store.Get(ctx, key, offset, length); err == nil {
			return body, nil
		}
	}
	if err := s.do(ctx, false, func(in objstore.Store) (err error) {
		body, err = in.Get(ctx, key, offset, length)
		return err
	}); err != nil {
		return nil, err
	}
	return body, nil
}

// Head implements objstore.Store.
func (s *Store) Head(ctx context.Context, key string) (info objstore.Info, err error) {
	err = s.do(ctx, false, func(in objstore.Store) (err error) {
		info, err = in.Head(ctx, key)
		return err
	})
	return info, err
}

// List implements objstore.Store.
func (s *Store) List(ctx context.Context, prefix, after string, max int) (page objstore.Page, err error) {
	err = s.do(ctx, false, func(in objstore.Store) (err error) {
		page, err = in.List(ctx, prefix, after, max)
		return err
	})
	return page, err
}

// Delete implements objstore.Store.
func (s *Store) Delete(ctx context.Context, keys ...string) error {
	// Callers rely on the order of deletes. A pass that met several of them could miss the first and
	// see a later one, so during a move each must count before the next begins.
	for len(keys) > 0 {
		some := keys
		if err := s.do(ctx, true, func(in objstore.Store) error {
			if s.view.Load().step.moving() {
				some = keys[:1]
			}
			return in.Delete(ctx, some...)
		}); err != nil {
			return err
		}
		keys = keys[len(some):]
	}
	return nil
}

// Now implements objstore.Store.
func (s *Store) Now(ctx context.Context) (now time.Time, err error) {
	err = s.do(ctx, false, func(in objstore.Store) (err error) {
		now, err = in.Now(ctx)
		return err
	})
	return now, err
}

// Attend does a broker's part of a move. It renews the lease early, so that other calls do not wait
// for a look. It answers a move under the name broker, and ends a pause that has expired. With an
// empty name it writes nothing. One goroutine calls it, about once a second.
func (s *Store) Attend(ctx context.Context, broker string) error {
	age := s.cfg.Lease / 2
	if s.view.Load().step.moving() {
		age = 0
	}
	v, err := s.within(ctx, age)
	switch {
	case err != nil:
		return err
	case v.step.Action == Copy && s.answered != v.step.ID:
		return s.answer(ctx, v, broker)
	case broker == "":
		return nil
	case v.step.Action == Pause && s.cfg.Now().Sub(v.since) > v.step.pauseMax():
		if err := write(ctx, v.Store, v.step.then(Resume)); !errors.Is(err, errOvertaken) {
			return err
		}
		return nil
	}
	return s.arrive(ctx, v)
}

// ready is the answer of a broker that can use the new bucket. Other answers say why it cannot.
const ready = "ready"

// answer tries the new bucket, and tells the mover the result through the old one.
func (s *Store) answer(ctx context.Context, v *view, broker string) error {
	key, text := answerKey(v.step.ID, broker), ready
	target, err := s.cfg.Open(v.step.Other)
	if err == nil {
		var step Step
		if step, _, err = newest(ctx, target, Step{}); err == nil && step.ID != v.step.ID {
			err = errors.New("the new bucket has no record of this move: does its URL mean the same bucket on this machine?")
		}
	}
	if err == nil && broker != "" {
		err = target.Put(ctx, key, []byte(ready))
	}
	if err != nil {
		text = err.Error()
		// The mover marks the new bucket just after the old one, so the first try may be too early.
		if s.warned != v.step.ID && s.cfg.Now().Sub(v.since) > s.cfg.Lease/4 {
			s.warned = v.step.ID
			s.cfg.Log.Warn("cannot use the new bucket of a move; retrying", "to", v.step.Other, "error", err)
		}
	}
	if broker != "" {
		if err := v.Store.Put(ctx, key, []byte(text)); err != nil {
			return err
		}
	}
	if err == nil {
		s.answered = v.step.ID
	}
	return nil
}
