package move

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"tidewater/internal/objstore"
)

const (
	// passesMax bounds the passes before the pause. A busy cluster always leaves something to copy.
	passesMax = 6
	// triesMax is how often a request to an unavailable store is made; retryFirst is the first wait,
	// which doubles. Together they bridge about two minutes.
	triesMax   = 11
	retryFirst = 100 * time.Millisecond
	// skewMax bounds the difference between the stores' clocks. Manifests have times of the old store,
	// and grace periods end by the clock of the new one.
	skewMax = 30 * time.Second
	// withdrawTimeout bounds the cleanup after a failure or an interrupt.
	withdrawTimeout = 20 * time.Second
)

// Options say where Run takes the clusters.
type Options struct {
	To Bucket
	// ID is unique to this call, and can be part of a key.
	ID string
	// Prepare examines the bucket that decides, before anything is written. Its error ends the move.
	Prepare func(ctx context.Context, from Bucket) (Plan, error)
	// AnswerWait bounds the wait for the answers of brokers, and PauseMax the last pass.
	AnswerWait, PauseMax time.Duration
	// Workers is how many objects are copied, and how many key ranges are listed, at a time.
	Workers int
	// Probe checks that the new bucket is fit. nil means objstore.Probe.
	Probe func(ctx context.Context, store objstore.Store, nonce string) error
	// Progress is called at each new stage and for each object, by one goroutine at a time.
	Progress func(Progress)
}

// Plan is what Run must know about the contents of a bucket.
type Plan struct {
	// Brokers must answer that they can use the new bucket. These are the names that they pass to
	// Attend.
	Brokers []string
	// Rewrite returns the bytes that an object has in the new bucket, always the same for the same
	// object. It is not called for segments.
	Rewrite func(ctx context.Context, key string, body []byte) ([]byte, error)
	// Verbatim reports whether Rewrite leaves a Parquet file, or any object of over 256 MiB, as it is.
	// It does not read all of it. nil means that Rewrite leaves all Parquet files.
	Verbatim func(ctx context.Context, key string, size int64) (bool, error)
}

// Stage is a part of a move.
type Stage string

// The stages, in their order.
const (
	StageAnswers Stage = "waiting for brokers"
	StageCopy    Stage = "copying"
	StageLease   Stage = "waiting until all readers know of the move"
	StagePause   Stage = "last pass; uploads and the catalog wait"
)

// Progress is how far a move is.
type Progress struct {
	Stage Stage `json:"stage"`
	Pass  int   `json:"pass"`
	// Objects and Bytes of the old bucket are done in this pass, of about ObjectsTotal and BytesTotal.
	Objects      int64 `json:"objects"`
	Bytes        int64 `json:"bytes"`
	ObjectsTotal int64 `json:"objects_total"`
	BytesTotal   int64 `json:"bytes_total"`
	// Copied and CopiedBytes count what all passes have written.
	Copied      int64 `json:"copied"`
	CopiedBytes int64 `json:"copied_bytes"`
}

// Report describes a move that is complete.
type Report struct {
	// From is empty if the clusters were in the new bucket already.
	From string `json:"from"`
	To   string `json:"to"`
	// Objects and Bytes were in the old bucket at the switch. CopiedBytes were written by this Run.
	Objects     int64 `json:"objects"`
	Bytes       int64 `json:"bytes"`
	CopiedBytes int64 `json:"copied_bytes"`
	PausedMs    int64 `json:"paused_ms"`
}

// mover is one Run.
type mover struct {
	*follower
	Options
	Plan
	from Bucket
	// step is this mover's newest in the old bucket, and incoming its step in the new one.
	step, incoming Step
	copier
}

// Run moves the clusters of cfg.Home, wherever they are now, to o.To. After an error they are where
// they were, unless the error says otherwise. Another Run keeps the objects that were copied.
func Run(ctx context.Context, cfg Config, o Options) (Report, error) {
	if o.Probe == nil {
		o.Probe = objstore.Probe
	}
	m := &mover{follower: newFollower(cfg), Options: o}
	v, err := m.locate(ctx)
	if err != nil {
		return Report{}, err
	}
	if v.URL == o.To.URL {
		if v.step.Number == 0 {
			return Report{}, fmt.Errorf("%s is both the old and the new bucket: check --bucket and --to", v.URL)
		}
		return Report{To: v.URL}, nil
	}
	m.from = v.Bucket
	if m.Plan, err = o.Prepare(ctx, m.from); err != nil {
		return Report{}, err
	}
	m.step = Step{Number: v.step.Number + 1, Action: Copy, ID: o.ID, Origin: cmp.Or(v.step.Origin, o.ID), Other: o.To.URL}
	if err := m.checkTarget(ctx); err != nil {
		return Report{}, fmt.Errorf("check the new bucket %s: %w", o.To.URL, err)
	}
	paused, err := m.run(ctx)

	// The rest also runs after an interrupt: the brokers must not wait for a mover that has ended.
	ctx, stop := context.WithTimeout(context.WithoutCancel(ctx), withdrawTimeout)
	defer stop()
	if err != nil {
		moved, errEnd := m.withdraw(ctx)
		if errEnd != nil {
			return Report{}, fmt.Errorf("%w; it is not known whether the move is complete (%v): run the command again, or with --cancel", err, errEnd)
		}
		if !moved {
			return Report{}, fmt.Errorf("%w; this command has not switched the bucket; run it again to continue", err)
		}
	}
	if err := m.retry(ctx, func() error { return write(ctx, o.To.Store, m.incoming.then(Arrived)) }); err != nil {
		return Report{}, fmt.Errorf("the clusters have moved, but the new bucket does not record that yet: keep the old bucket and run the command again: %w",
			err)
	}
	p := m.progress
	return Report{From: m.from.URL, To: o.To.URL, Objects: p.Objects, Bytes: p.Bytes, CopiedBytes: p.CopiedBytes, PausedMs: paused.Milliseconds()}, nil
}

// locate finds the bucket that decides, and completes the move that has led there.
func (f *follower) locate(ctx context.Context) (*view, error) {
	v, err := f.look(ctx)
	if err != nil {
		return nil, err
	}
	err = f.arrive(ctx, v)
	return f.view.Load(), err
}

// checkTarget refuses a new bucket that is unfit, or whose objects a pass must not delete.
func (m *mover) checkTarget(ctx context.Context) error {
	to := m.To.Store
	var last Step
	var page objstore.Page
	if err := m.retry(ctx, func() (err error) {
		if page, err = to.List(ctx, Prefix, "", 1); err == nil {
			last, _, err = newest(ctx, to, Step{})
		}
		return err
	}); err != nil {
		return err
	}
	ours := last.Origin == m.step.Origin && (last.Action == Incoming || last.Action == Moved)
	if !ours && (len(page.Objects) > 0 || last.Number > 0) {
		return fmt.Errorf("it has objects below %s that are no copy of these clusters: choose an empty bucket or another prefix", Prefix)
	}
	m.incoming = Step{Number: last.Number + 1, Action: Incoming, ID: m.ID, Origin: m.step.Origin, Other: m.from.URL}
	tries := 0
	return m.retry(ctx, func() error {
		tries++
		if err := m.Probe(ctx, to, fmt.Sprintf("%s-%d", m.ID, tries)); err != nil {
			return err
		}
		if err := to.Delete(ctx, "probe/"+m.ID); errors.Is(err, objstore.ErrDeleteRefused) {
			return fmt.Errorf("%w: give this command a key that may delete; the brokers do not need one", err)
		} else if err != nil {
			return err
		}
		return m.checkClocks(ctx)
	})
}

func (m *mover) checkClocks(ctx context.Context) error {
	began := m.cfg.Now()
	old, err := m.from.Store.Now(ctx)
	if err != nil {
		return err
	}
	now, err := m.To.Store.Now(ctx)
	if skew := now.Sub(old).Abs(); err == nil && skew > skewMax+m.cfg.Now().Sub(began) {
		return fmt.Errorf("its clock differs from that of the old bucket by %s: set the clocks", skew.Round(time.Second))
	}
	return err
}

// run writes the steps up to Moved, and returns how long the pause was.
func (m *mover) run(ctx context.Context) (time.Duration, error) {
	// Copy comes first. It stops an earlier mover, which could otherwise still switch to the bucket
	// that this one marks as incomplete.
	if err := m.retry(ctx, func() error { return write(ctx, m.from.Store, m.step) }); err != nil {
		return 0, err
	}
	announced := m.cfg.Now()
	if err := m.retry(ctx, func() error { return write(ctx, m.To.Store, m.incoming) }); err != nil {
		return 0, err
	}
	if err := m.awaitAnswers(ctx); err != nil {
		return 0, err
	}
	if err := m.count(ctx); err != nil {
		return 0, err
	}
	for n := 1; n <= passesMax; n++ {
		began := m.cfg.Now()
		if err := m.pass(ctx, StageCopy); err != nil {
			return 0, err
		}
		// The last pass takes about as long as the one before it.
		quick := n > 1 && m.cfg.Now().Sub(began) < m.PauseMax/8
		if left := m.cfg.Lease*3/2 - m.cfg.Now().Sub(announced); left > 0 && !m.cfg.Fault.PauseEarly {
			m.report(func(p *Progress) { p.Stage = StageLease })
			if err := m.cfg.Sleep(ctx, left); err != nil {
				return 0, err
			}
		} else if quick {
			break
		}
	}
	return m.switchOver(ctx)
}

// switchOver pauses the old bucket, makes the last pass, and commits the move.
func (m *mover) switchOver(ctx context.Context) (time.Duration, error) {
	began := m.cfg.Now()
	m.step.PauseMs = m.PauseMax.Milliseconds()
	if err := m.advance(ctx, Pause); err != nil {
		return 0, err
	}
	var err error
	if !m.cfg.Fault.SkipLastPass {
		err = m.pass(ctx, StagePause)
	}
	if err == nil {
		err = m.advance(ctx, Moved)
	}
	paused := m.cfg.Now().Sub(began)
	if err != nil && paused >= m.PauseMax {
		err = fmt.Errorf("the last pass took longer than %s; raise --pause-max or --workers: %w", m.PauseMax, err)
	}
	return paused, err
}

func (m *mover) advance(ctx context.Context, a Action) error {
	next := m.step.then(a)
	if err := m.retry(ctx, func() error { return write(ctx, m.from.Store, next) }); err != nil {
		return err
	}
	m.step = next
	return nil
}

// leads fails if any step follows this mover's. The new bucket may decide by then, so the mover
// calls it between reading an object and changing it there.
func (m *mover) leads(ctx context.Context) error {
	_, err := m.from.Store.Head(ctx, stepKey(m.step.Number+1))
	if err == nil {
		return errOvertaken
	}
	if errors.Is(err, objstore.ErrNotFound) {
		return nil
	}
	return err
}

// withdraw ends this mover's move if it is still under way. moved reports that its switch had
// happened, although the reply was lost.
func (m *mover) withdraw(ctx context.Context) (moved bool, err error) {
	err = m.retry(ctx, func() error {
		for {
			last, _, err := newest(ctx, m.from.Store, Step{})
			if moved = last.ID == m.ID && last.Action == Moved; err != nil || last.ID != m.ID || !last.moving() {
				return err
			}
			// A write of this mover that is still on its way may take the number.
			if err := write(ctx, m.from.Store, last.then(Resume)); !errors.Is(err, errOvertaken) {
				return err
			}
		}
	})
	return moved, err
}

// awaitAnswers waits until the brokers can use the new bucket. Safety does not depend on that.
func (m *mover) awaitAnswers(ctx context.Context) error {
	m.report(func(p *Progress) { p.Stage = StageAnswers })
	for began := m.cfg.Now(); ; {
		var faults []string
		for _, broker := range m.Brokers {
			text, err := m.from.Store.Get(ctx, answerKey(m.ID, broker), 0, stepBytesMax)
			switch {
			case errors.Is(err, objstore.ErrNotFound):
				faults = append(faults, fmt.Sprintf("broker %s does not answer: start it, or name it in --without", broker))
			case err != nil:
				faults = append(faults, fmt.Sprintf("read the answer of broker %s: %v", broker, err))
			case string(text) != ready:
				faults = append(faults, fmt.Sprintf("broker %s cannot use the new bucket: %q", broker, text))
			}
		}
		if len(faults) == 0 {
			return nil
		}
		if m.cfg.Now().Sub(began) >= m.AnswerWait {
			return errors.New(strings.Join(faults, "; "))
		}
		if err := m.cfg.Sleep(ctx, 2*pollEvery); err != nil {
			return err
		}
	}
}

// retry repeats work while a store is unavailable.
func (m *mover) retry(ctx context.Context, work func() error) error {
	for try := 0; ; try++ {
		err := work()
		if !errors.Is(err, objstore.ErrUnavailable) || try+1 == triesMax || m.cfg.Sleep(ctx, retryFirst<<try) != nil {
			return err
		}
	}
}

// Cancel ends the move that is under way, if there is one. It returns the URL of the bucket that
// decides, and that of the unfinished copy.
func Cancel(ctx context.Context, cfg Config) (current, abandoned string, err error) {
	for f := newFollower(cfg); ; {
		v, err := f.locate(ctx)
		if err != nil {
			return "", "", err
		}
		if !v.step.moving() {
			return v.URL, "", nil
		}
		if err := write(ctx, v.Store, v.step.then(Resume)); !errors.Is(err, errOvertaken) {
			return v.URL, v.step.Other, err
		}
	}
}
