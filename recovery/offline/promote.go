package offline

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/replicas/datadir"
	"tidewater/internal/loop"
	"tidewater/internal/objstore"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

const (
	// PromoteWaitDefault and PromoteWaitMax are for PromoteOptions.Wait.
	PromoteWaitDefault = 20 * time.Second
	PromoteWaitMax     = time.Hour
	// takeOverWait is how long a promote with TakeOver waits for the first answer of the source, whose
	// brokers look for a promote once a second.
	takeOverWait = 3 * time.Second
	// stopMargin is how much longer than PromoteOptions.Wait the source stays stopped.
	stopMargin = 10 * time.Second
	// answersEvery is the pause between two looks at the source's answers.
	answersEvery = 100 * time.Millisecond
	// resumeTimeout bounds how long a failed promote tries to let the source continue.
	resumeTimeout = 5 * time.Second
	// missingNamed is how many lines of restore.Missing an error has.
	missingNamed = 10
)

// PromoteOptions are what the operator has decided.
type PromoteOptions struct {
	// Wait is how long the source may take to upload everything.
	Wait time.Duration `json:"wait_ns"`
	// TakeOver goes on although a running source has not confirmed that the bucket has everything.
	TakeOver bool `json:"take_over"`
	// WithoutPasswords goes on although users lose their passwords.
	WithoutPasswords bool `json:"without_passwords"`
	// WithoutHashKeys goes on although topics will refuse records for lack of a key.
	WithoutHashKeys bool `json:"without_hash_keys,omitempty"`
	// WithoutTopics are the topics that may lose records: those that are not tiered, not copied, or
	// damaged. A * stands for any characters.
	WithoutTopics []string `json:"without_topics,omitempty"`
}

// unnamed returns the topics that are not among WithoutTopics.
func (o *PromoteOptions) unnamed(topics []string) []string {
	return slices.DeleteFunc(slices.Clone(topics), func(topic string) bool {
		return slices.ContainsFunc(o.WithoutTopics, func(pattern string) bool {
			matches, _ := path.Match(pattern, topic) // an invalid pattern names no topic
			return matches
		})
	})
}

// PromoteReport says what a promote brought over.
type PromoteReport struct {
	// Complete says that the source stopped its writes, and the bucket had all acked records of tiered
	// topics. Otherwise Missing says what the source did not confirm.
	Complete bool           `json:"complete"`
	Missing  []string       `json:"missing,omitempty"`
	Restore  *RestoreReport `json:"restore"`
	// TransactionsContinue says that open transactions go on. Otherwise they end as in a restore.
	TransactionsContinue bool `json:"transactions_continue"`
	// Groups keep the offsets that they committed on the read replica. SourceGroups keep those of the
	// source instead, in some partitions. LostGroups lose their offsets; each has the reason.
	Groups       []string `json:"groups,omitempty"`
	SourceGroups []string `json:"source_groups,omitempty"`
	LostGroups   []string `json:"lost_groups,omitempty"`
	// OwnAccess says that the read replica had users or ACLs of its own. Those of the source replace
	// them.
	OwnAccess bool `json:"own_access,omitempty"`
	// Brokers is how many brokers the read replica had.
	Brokers int `json:"brokers,omitempty"`
	// Promoted is when the read replica stopped for the writable cluster.
	Promoted time.Time `json:"promoted,omitzero"`
}

// When returns the time of the promote as part of a sentence.
func (r *PromoteReport) When() string {
	if r.Promoted.IsZero() {
		return "earlier"
	}
	return "at " + r.Promoted.Format(time.RFC3339)
}

// Promote makes the cluster in the bucket ready to continue in the data directory of a read
// replica, which keeps running meanwhile. It stops the writes of the source (restore.Handover), and
// restores into PromoteDir. Promotion.Stage and SwitchToPromoted do the rest.
//
// If it fails before the source is fenced, the source continues. Otherwise the error says so. After
// a failure or a crash at any point, it can run again.
func Promote(ctx context.Context, cfg RestoreConfig, o PromoteOptions, progress func(string)) (*PromoteReport, error) {
	if len(cfg.Dirs.More) > 0 {
		return nil, errors.New("a read replica with more-data-dirs cannot be promoted: " +
			"start it on one empty data directory, and add the others after the promote")
	}
	if o.Wait <= 0 || o.Wait > PromoteWaitMax {
		return nil, fmt.Errorf("--wait %s: want more than 0 and at most %s", o.Wait, PromoteWaitMax)
	}
	cfg.WithoutPasswords, cfg.WithoutHashKeys, cfg.Rehearse = o.WithoutPasswords, o.WithoutHashKeys, false
	p := promoter{cfg: cfg, options: o, writer: fmt.Sprintf("%016x", rand.Uint64())}
	progress("checking the bucket")
	if err := p.prepare(ctx); err != nil {
		return nil, err
	}
	progress("stopping the writes of the source")
	report, err := p.handOver(ctx)
	if err != nil {
		return nil, err
	}
	progress("restoring from the bucket")
	cfg.Dirs = datadir.Config{First: filepath.Join(cfg.Dirs.First, PromoteDir), Node: cfg.Dirs.Node}
	cfg.TakeOver, cfg.promoted = true, p.steps.Layout.Incarnation
	// A transaction may have written to a topic that comes back empty, so it must not commit then.
	cfg.keepOpen = report.Complete && !p.untiered
	// The bucket has all records, so a transaction is whole even if it lacks a marker.
	cfg.KeepPartial = report.Complete
	if report.Restore, err = Restore(ctx, cfg); errors.Is(err, restore.ErrOtherSource) {
		return nil, fmt.Errorf("%w: promote one replica at a time, and if none of them is writable now, run the promote again", err)
	}
	if err != nil {
		return nil, fmt.Errorf("%w; the source accepts no more records: remove the cause and run the promote again", err)
	}
	report.TransactionsContinue = cfg.keepOpen && len(report.Restore.Damaged) == 0
	if report.Complete {
		// The restore suspects losses where a log ends before a transaction's marker, or a broker wrote
		// nothing for long. The source has confirmed that there are none.
		r := report.Restore
		r.Cut, r.Late, r.Forgotten = nil, nil, time.Time{}
	}
	return report, nil
}

// promoter is one promote under way.
type promoter struct {
	cfg     RestoreConfig
	options PromoteOptions
	writer  string
	steps   restore.Handover
	// untiered says that the source has topics whose records are not in the bucket.
	untiered bool
}

// prepare finds the source, and everything that would fail later, before the source notices.
func (p *promoter) prepare(ctx context.Context) error {
	l, err := restore.Find(ctx, p.cfg.Store, "", p.cfg.ClusterID, p.cfg.Topics)
	if err != nil {
		return err
	}
	p.steps = restore.Handover{Store: p.cfg.Store, Layout: l}
	if _, err := p.topics(ctx); err != nil {
		return err
	}
	err = objstore.Probe(ctx, p.cfg.Store, p.writer)
	if errors.Is(err, objstore.ErrDenied) {
		return fmt.Errorf("this replica may not write to the bucket: restart it with a bucket-access-key that may, and promote it then: %w", err)
	}
	if err != nil {
		return fmt.Errorf("probe the bucket: %w", err)
	}
	// An earlier promote may have left a restore that no broker has used.
	dir := filepath.Join(p.cfg.Dirs.First, PromoteDir)
	if err := os.RemoveAll(dir); err != nil {
		return err
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	return p.rehearse(ctx, filepath.Join(dir, "rehearsal"))
}

// rehearse restores the source into dir without a write to the bucket. A restore that fails after
// the source has stopped would leave no writable cluster.
func (p *promoter) rehearse(ctx context.Context, dir string) error {
	cfg := p.cfg
	// A running source has transactions in flight. The rehearsal need not abort them.
	cfg.Dirs, cfg.Rehearse, cfg.KeepPartial = datadir.Config{First: dir, Node: cfg.Dirs.Node}, true, true
	report, err := Restore(ctx, cfg)
	if err := errors.Join(err, os.RemoveAll(dir)); err != nil {
		return fmt.Errorf("%w. Nothing has changed: remove the cause and run the promote again", err)
	}
	damaged := slices.DeleteFunc(report.Damaged, func(d DamagedTopic) bool { return len(p.options.unnamed([]string{d.Topic})) == 0 })
	if len(damaged) > 0 {
		return fmt.Errorf("these topics are damaged in the bucket: %s (%s). Nothing has changed: repair them ('tidewater bucket check'), "+
			"or name them in --without-topics to set them aside", topicNames(damagedNames(damaged)), damaged[0].Reason)
	}
	return nil
}

// topics returns the tiered topics of the newest metadata. It fails if the promote would lose
// something of which the operator has not said that it may go.
func (p *promoter) topics(ctx context.Context) ([]restore.Topic, error) {
	m, err := manifest.NewestMetadata(ctx, p.cfg.Store, p.steps.Layout)
	if err != nil {
		return nil, err
	}
	r := restorer{cfg: p.cfg}
	if _, err := r.openSecrets(m.Blob); err != nil {
		return nil, err
	}
	if len(r.locked) > 0 && !p.options.WithoutPasswords {
		return nil, fmt.Errorf("the bucket does not have the passwords of these users: %s; set metadata-key-file on the source and on this replica, "+
			"or add --without-passwords and give them new passwords afterwards", topicNames(r.locked))
	}
	if err := r.checkHashKeys(m.Blob); err != nil {
		return nil, err
	}
	untiered, err := r.untieredTopics(m.Blob)
	if err != nil {
		return nil, err
	}
	p.untiered = len(untiered) > 0
	if untiered = p.options.unnamed(untiered); len(untiered) > 0 {
		return nil, fmt.Errorf("these topics are not tiered and would be empty after the promote: %s; "+
			"set remote.storage.enable=true for them on the source, or name them in --without-topics", topicNames(untiered))
	}
	v, err := cluster.DecodeView(m.Blob)
	if err != nil {
		return nil, fmt.Errorf("read cluster metadata: %w", err)
	}
	if len(v.Rules().All()) > 0 && !p.cfg.Authorization {
		return nil, errors.New("the source has ACLs, and this replica would not enforce them: " +
			"restart it with the source's authorization, super-users and metadata-key-file, and promote it then")
	}
	topics, err := p.cfg.Topics(m.Blob)
	if err != nil {
		return nil, err
	}
	return p.markNotCopied(v, topics)
}

// markNotCopied marks the topics with remote.log.copy.disable=true. They lose their newer records,
// as topics that are not tiered lose all.
func (p *promoter) markNotCopied(v *cluster.View, topics []restore.Topic) ([]restore.Topic, error) {
	var names []string
	for i := range topics {
		t := &topics[i]
		if t.NotCopied = v.Topic(t.ID).OwnSettings().CopyDisabled; t.NotCopied {
			names, p.untiered = append(names, t.Name), true
		}
	}
	if names = p.options.unnamed(names); len(names) > 0 {
		return nil, fmt.Errorf("the bucket lacks the newer records of these topics: %s; "+
			"set remote.log.copy.disable=false for them on the source, or name them in --without-topics", topicNames(names))
	}
	return topics, nil
}

// handOver stops the source and decides that the promote goes on. If it fails, the source
// continues.
func (p *promoter) handOver(ctx context.Context) (*PromoteReport, error) {
	step, err := p.steps.Newest(ctx, restore.Step{})
	if err != nil {
		return nil, err
	}
	if step.Action == restore.Stop {
		// An earlier promote has crashed, or another one is waiting. Its stop may expire at any moment,
		// so this one ends it and begins again.
		if step, err = p.steps.Follow(ctx, step, restore.Step{Action: restore.Resume, Writer: p.writer}); err != nil {
			return nil, err
		}
	}
	if step.Action != restore.Promote {
		stop := restore.Step{Action: restore.Stop, Writer: p.writer, ExpiresMs: (p.options.Wait + stopMargin).Milliseconds()}
		if step, err = p.steps.Follow(ctx, step, stop); err != nil {
			return nil, fmt.Errorf("%w; %s", err, resumeAdvice)
		}
	}
	var missing []string
	if stop := step; stop.Action == restore.Stop {
		if missing, err = p.await(ctx, stop); err == nil {
			step, err = p.steps.Follow(ctx, stop, restore.Step{Action: restore.Promote, Writer: p.writer, Complete: missing == nil})
		}
		if err != nil {
			return nil, p.resume(ctx, stop, err)
		}
	}
	if step.Action != restore.Promote {
		return nil, errors.New("the promote was canceled, or took too long, and the source accepts records again: run the promote again")
	}
	if step.Complete {
		missing = nil
	}
	return &PromoteReport{Complete: step.Complete, Missing: missing}, nil
}

const resumeAdvice = "the source may have stopped its writes: it continues by itself, " +
	"or at once after 'tidewater replica cancel-promote' at its admin address"

// resume lets the source continue after a failure, and adds to the error what has become of it.
func (p *promoter) resume(ctx context.Context, stop restore.Step, cause error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), resumeTimeout)
	defer cancel()
	switch step, err := p.steps.Follow(ctx, stop, restore.Step{Action: restore.Resume, Writer: p.writer}); {
	case err != nil:
		return fmt.Errorf("%w; %s", cause, resumeAdvice)
	case step.Action == restore.Promote: // the reply to its write was lost
		return fmt.Errorf("%w; the source accepts no more records: run the promote again", cause)
	}
	return fmt.Errorf("%w. Nothing has changed: if the source runs, it accepts records", cause)
}

// await waits until the source has confirmed that the bucket has everything, and returns nil then.
// If the promote may go on without that, it returns what is not confirmed.
func (p *promoter) await(ctx context.Context, stop restore.Step) (missing []string, err error) {
	quiet, err := restore.Quiet(ctx, p.cfg.Store, p.steps.Layout)
	if err != nil {
		return nil, err
	}
	for begin := time.Now(); ; {
		answers, err := p.steps.Answers(ctx, stop)
		if err != nil {
			return nil, err
		}
		// The metadata is read after the answers, so it is at least as new as they say.
		topics, err := p.topics(ctx)
		if err != nil {
			return nil, err
		}
		missing = restore.Missing(answers, topics)
		waited := time.Since(begin)
		switch {
		case missing == nil:
			return nil, nil
		// No broker has run in the incarnation that an interrupted promote left behind.
		case len(answers) == 0 && (quiet == restore.Never || p.options.TakeOver && waited >= takeOverWait):
			return missing, nil
		// A quiet source gets the whole wait, too. It may just have got its bucket back, and then the
		// promote can still be complete.
		case waited >= p.options.Wait && (p.options.TakeOver || len(answers) == 0 && quiet >= sourceQuiet):
			return missing, nil
		case waited >= p.options.Wait:
			return nil, p.unconfirmed(quiet+waited, len(answers) > 0, missing)
		}
		// Someone may have canceled the promote.
		if next, err := p.steps.Newest(ctx, stop); err != nil || next.Number > stop.Number {
			return missing, err
		}
		if err := loop.Sleep(ctx, answersEvery); err != nil {
			return nil, err
		}
	}
}

// unconfirmed is the error about a source that may still run. age is how long ago it wrote.
func (p *promoter) unconfirmed(age time.Duration, answered bool, missing []string) error {
	id := cluster.FormatID(p.steps.Layout.ClusterID)
	if !answered {
		return fmt.Errorf("cluster %s does not answer, but it wrote to the bucket about %s ago and may still be running. "+
			"What it acked since would be missing. "+
			"Stop its brokers, wait a minute and try again, or add --take-over if they are gone", id, age.Round(time.Second))
	}
	if more := len(missing) - missingNamed; more > 0 {
		missing = append(missing[:missingNamed], fmt.Sprintf("and %d more", more))
	}
	return fmt.Errorf("cluster %s has not confirmed within %s that the bucket has everything: %s. "+
		"Repair it, raise --wait, or add --take-over to go on without that",
		id, p.options.Wait, strings.Join(missing, "; "))
}
