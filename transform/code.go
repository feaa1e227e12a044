package transform

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"tidewater/broker/cluster"
	"tidewater/broker/tables"
	"tidewater/broker/topics"
	"tidewater/internal/loop"
	"tidewater/internal/record"
	"tidewater/transform/api"
)

// Each deploy appends one record to cluster.TransformCodeTopic. Its key is the transform's name,
// and its value the packed code. A restore to a past time needs the code of that time, so the
// topic has no retention, and ExpireCode shortens it.

// expireEvery is the pause between two calls of ExpireCode. It is far longer than a deploy.
const expireEvery = time.Hour

// codeExpiry is what ExpireCode has seen. After a restart, code only stays longer.
type codeExpiry struct {
	end record.Offset // of the topic, at the last call
	// No transform has used an offset below unused from since on.
	unused record.Offset
	since  time.Time
}

// RunExpiry calls ExpireCode until ctx ends.
func (s *Service) RunExpiry(ctx context.Context) error {
	return loop.Every(ctx, expireEvery, func() {
		if err := s.ExpireCode(ctx, time.Now()); err != nil {
			s.cfg.Log.Warn("failed to delete unused code of transforms; retrying", "error", err)
		}
	})
}

// ExpireCode deletes the code below the oldest that a transform has used within the restore window.
// It does nothing unless this broker leads the topic. It has one caller at a time.
func (s *Service) ExpireCode(ctx context.Context, now time.Time) error {
	topic := s.cfg.Controller.View().TopicByName(cluster.TransformCodeTopic)
	if topic == nil || !topic.Internal || s.cfg.Leader(topic, 0) != s.cfg.Node {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	log, err := s.cfg.Partition(record.PartitionID{Topic: topic.ID})
	if err != nil {
		return err
	}
	offsets, errOffsets := log.Offsets()
	v, err := s.cfg.Controller.Fresh(ctx)
	if err := errors.Join(err, errOffsets); err != nil || v.Restoring() {
		return err
	}
	// A deploy stores its code before the controller names it. So only the records from before the
	// last call can count as unused.
	e, unused := &s.expiry, s.expiry.end
	for _, t := range v.Transforms() {
		unused = min(unused, t.CodeOffset)
	}
	switch e.end = offsets.HighWatermark; {
	case e.unused <= offsets.LogStart || unused < e.unused:
		e.unused, e.since = unused, now
	case now.Sub(e.since) > tables.RestoreWindow(v)+expireEvery: // the bucket gets metadata a little late
		_, err = log.Trim(ctx, e.unused)
	}
	return err
}

// storeCode stores packed code, and returns its offset.
func (c *client) storeCode(ctx context.Context, name string, packed []byte) (at record.Offset, _ error) {
	topic, err := c.s.codeTopic(ctx)
	if err != nil {
		return 0, err
	}
	var b record.Builder
	b.Add(time.Now().UnixMilli(), []byte(name), packed)
	batch, err := b.Build(0)
	if err != nil {
		return 0, err
	}
	err = retryFor(callPatience).Do(ctx, func() (err error) { // a second copy does no harm
		if topic = c.s.cfg.Controller.View().Topic(topic.ID); topic == nil {
			return cluster.ErrUnknownTopic
		}
		at, err = c.produce(ctx, nil, outBatch{topic: topic, batch: batch})
		if refused := (*refusal)(nil); errors.As(err, &refused) {
			return fmt.Errorf("%w: %s", err, refused.reason)
		}
		return err
	})
	if err != nil {
		return 0, fmt.Errorf("store the code: %w", err)
	}
	return at, nil
}

// codeTopic returns the topic for code. The first deploy creates it.
func (s *Service) codeTopic(ctx context.Context) (*cluster.Topic, error) {
	if s.cfg.Controller.View().TopicByName(cluster.TransformCodeTopic) == nil {
		spec := topics.ForCoordinators(s.cfg.Tiered)
		spec.Name, spec.Partitions = cluster.TransformCodeTopic, 1
		spec.Configs["max.message.bytes"], spec.Configs["retention.bytes"] = strconv.Itoa(api.PackedBytesMax+batchBytes), "-1"
		if _, err := s.cfg.Controller.CreateTopic(ctx, spec, false); err != nil && !errors.Is(err, cluster.ErrTopicExists) {
			return nil, fmt.Errorf("create %s: %w", spec.Name, err)
		}
	}
	topic := s.cfg.Controller.View().TopicByName(cluster.TransformCodeTopic)
	if topic == nil || !topic.Internal {
		return nil, fmt.Errorf("an ordinary topic has the name %s: delete that topic", cluster.TransformCodeTopic)
	}
	return topic, nil
}

// errCodeMissing does not stop a transform, because a leader that was just replaced may not have
// the code yet.
var errCodeMissing = fmt.Errorf("its code is not in %s: if that lasts, deploy the transform again", cluster.TransformCodeTopic)

// loadCode returns the code of a transform.
func (c *client) loadCode(ctx context.Context, t *cluster.Transform) ([]byte, error) {
	topic := c.s.cfg.Controller.View().TopicByName(cluster.TransformCodeTopic)
	if topic == nil {
		return nil, errCodeMissing
	}
	fetched, err := c.fetch(ctx, c.s.cfg.Leader(topic, 0), topic.Ref(), 0, t.CodeOffset, 1, 0)
	if errors.Is(err, kerr.OffsetOutOfRange) {
		return nil, errCodeMissing
	} else if err != nil {
		return nil, fmt.Errorf("read its code: %w", err)
	}
	// After a restore, the offset may have another record.
	var r record.Reader
	if b, _, err := record.Next(fetched.RecordBatches); err == nil && r.Reset(b, api.PackedBytesMax+batchBytes) == nil && r.Next() {
		if code, err := api.Unpack(r.Record().Value); err == nil && digest(code) == t.Digest {
			return code, nil
		}
	}
	return nil, errCodeMissing
}

func digest(code []byte) string {
	sum := sha256.Sum256(code)
	return string(sum[:])
}
