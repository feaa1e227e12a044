package mount

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/coordinator/group"
	"tidewater/broker/peer/rpc"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

const (
	// waitDefault is Request.Wait if that is not set, and lookEvery the pause between two looks.
	waitDefault = 2 * time.Minute
	lookEvery   = 200 * time.Millisecond
	// askTimeout bounds one question to a broker.
	askTimeout = 10 * time.Second
)

// unmount gives a topic up, or continues to.
func (j *job) unmount(ctx context.Context) (Result, error) {
	v, err := j.cfg.Controller.Fresh(ctx)
	if err != nil {
		return Result{}, err
	}
	// An interrupted unmount comes first: a producer may have created a new topic of that name since.
	released := v.Released()
	t := v.TopicByName(j.Topic)
	if i := slices.IndexFunc(released, func(t *cluster.Topic) bool { return t.Name == j.Topic }); i >= 0 {
		t = released[i]
	} else if err := j.release(ctx, t); err != nil {
		return Result{}, err
	}
	offer, err := j.offer(ctx, t)
	if err != nil {
		return Result{}, fmt.Errorf("the topic has left this cluster and its records are safe, but it cannot be mounted yet; run the command again: %w", err)
	}
	if offer.Sampled {
		j.note(sampledWarning)
	}
	return Result{Topic: t.Name, Offers: []TopicOffer{offer.summary()}}, nil
}

var errNoTopic = fmt.Errorf("%w (see 'tidewater topic list', and 'tidewater topic mount' for unmounted topics)", cluster.ErrUnknownTopic)

// release closes a topic, waits until the bucket has all of it, and removes it from the cluster.
func (j *job) release(ctx context.Context, t *cluster.Topic) error {
	if t == nil {
		return errNoTopic
	}
	if reserved(t.Name) {
		return errReserved
	}
	if err := j.movable(t); err != nil {
		return err
	}
	if err := j.cfg.Controller.SetTopicClosed(ctx, t.ID, true); err != nil {
		return err
	}
	v := j.cfg.Controller.View()
	if t = v.Topic(t.ID); t == nil {
		return errNoTopic
	}
	err := j.movable(t) // Release checks that the properties have not changed since this view
	if err == nil {
		err = j.drain(ctx, v, t)
	}
	// The registry can refuse the export, so that comes while the unmount can still be canceled.
	saved := unmountState{Version: formatVersion}
	if err == nil {
		saved.Schemas, saved.Sampled, err = j.schemasOf(ctx, t)
	}
	release := func() error {
		if err := j.saveState(ctx, v, t, saved); err != nil { // the release deletes the offsets
			return err
		}
		return j.cfg.Controller.ReleaseTopic(ctx, v, t.ID)
	}
	if err == nil && j.cfg.GuardRelease != nil {
		err = j.cfg.GuardRelease(ctx, t, release)
	} else if err == nil {
		err = release()
	}
	if err != nil {
		return fmt.Errorf("%w; run the command again, or add --cancel so that the topic accepts records again", err)
	}
	return nil
}

// movable returns an error unless the records of a topic go to the bucket.
func (j *job) movable(t *cluster.Topic) error {
	if s := j.cfg.Controller.Settings(t); !s.Tiered || s.CopyDisabled {
		return errors.New("its records do not go to the bucket: set remote.storage.enable=true and remote.log.copy.disable=false first")
	}
	return nil
}

func (j *job) cancel(ctx context.Context) error {
	v, err := j.cfg.Controller.Fresh(ctx)
	if err != nil {
		return err
	}
	t := v.TopicByName(j.Topic)
	if t == nil {
		return errors.New("the cluster has no such topic; if its unmount has removed it, run that again without --cancel, and mount the topic here")
	}
	if err := j.cfg.Controller.SetTopicClosed(ctx, t.ID, false); err != nil {
		return err
	}
	j.dropSavedState(ctx, t)
	return nil
}

// await repeats a step until it succeeds. After Request.Wait it returns the step's error.
func (j *job) await(ctx context.Context, step func() error) error {
	wait := cmp.Or(j.Wait, waitDefault)
	for end := j.cfg.Now().Add(wait); ; {
		err := step()
		if err == nil || errors.Is(err, errCanceled) || errors.Is(err, group.ErrTooManyOffsets) {
			return err
		}
		if j.cfg.Now().After(end) {
			return fmt.Errorf("not done within %s: %w", wait, err)
		}
		j.step("waiting: %v", err)
		if err := j.cfg.Sleep(ctx, lookEvery); err != nil {
			return err
		}
	}
}

// awaitSaved waits until the cluster's metadata in the bucket show a change that the controller has
// made, or until the controller has moved on from it.
func (j *job) awaitSaved(ctx context.Context, changed func(*cluster.View) bool) error {
	return j.await(ctx, func() error {
		m, err := manifest.NewestMetadata(ctx, j.cfg.Store, j.cfg.Layout)
		if err != nil {
			return err
		}
		saved, err := cluster.DecodeView(m.Blob)
		if err == nil && !changed(saved) && changed(j.cfg.Controller.View()) {
			err = errors.New("the cluster's metadata have not reached the bucket")
		}
		return err
	})
}

var errCanceled = errors.New("the unmount was canceled")

// drain waits until the manifests of a closed topic have all that it acked.
func (j *job) drain(ctx context.Context, v *cluster.View, t *cluster.Topic) error {
	q := closedRequest{Topic: t.ID, ClosedAt: v.Mount(t.ID).ClosedAt}
	// A replica that does not know of the close could become leader and ack more. So the ends count
	// only after every broker with a replica has answered once.
	closed := false
	return j.await(ctx, func() error {
		if j.cfg.Controller.View().Mount(t.ID).ClosedAt != q.ClosedAt {
			return errCanceled
		}
		logs, err := j.ask(ctx, t, q)
		if err == nil && !closed {
			closed = true
			logs, err = j.ask(ctx, t, q)
		}
		if err != nil {
			return err
		}
		return j.cfg.AtOnce.Run(ctx, len(t.Partitions), func(ctx context.Context, i int) error {
			n := int32(i)
			log, ok := logs[n]
			if !ok {
				return fmt.Errorf("partition %d has no leader", n)
			}
			return j.stored(ctx, dirOf(j.cfg.Layout, t.Name, t.ID, n), log)
		})
	})
}

// stored returns an error unless a partition's newest manifest has all of its closed log.
func (j *job) stored(ctx context.Context, dir manifest.Dir, log closedLog) error {
	if log.Stable < log.End {
		return fmt.Errorf("partition %d has an open transaction from offset %d", dir.ID.Partition, log.Stable)
	}
	m := &manifest.Manifest{}
	reader := manifest.NewReader(j.cfg.Store, dir)
	if err := reader.Load(ctx); err == nil {
		m = reader.Current()
	} else if !errors.Is(err, objstore.ErrNotFound) {
		return err
	}
	if end := max(m.End, m.LogStart); (end < log.End || m.LogStart < log.Start) && !j.cfg.Fault.ReleaseUnstored {
		return fmt.Errorf("the bucket has partition %d from offset %d to %d, its log is from %d to %d", dir.ID.Partition, m.LogStart, end, log.Start, log.End)
	}
	return nil
}

// closedRequest is the request of rpc.Closed. Its answer is a closedLog by partition.
type closedRequest struct {
	Topic    record.TopicID `json:"topic"`
	ClosedAt record.Index   `json:"closed_at"`
}

// closedLog has the offsets of a log that accepts no more records.
type closedLog struct {
	Start  record.Offset `json:"start"`
	Stable record.Offset `json:"stable"`
	End    record.Offset `json:"end"`
}

// ask collects the answers of all brokers that have a replica of the topic.
func (j *job) ask(ctx context.Context, t *cluster.Topic, q closedRequest) (map[int32]closedLog, error) {
	var nodes []int32
	for i := range t.Partitions {
		nodes = append(nodes, t.Partitions[i].Nodes()...)
	}
	slices.Sort(nodes)
	request, err := json.Marshal(q)
	if err != nil {
		return nil, err
	}
	logs := map[int32]closedLog{}
	for _, node := range slices.Compact(nodes) {
		var answer []byte
		ctx, stop := context.WithTimeout(ctx, askTimeout)
		if node == j.cfg.Node {
			answer, err = j.AnswerClosed(ctx, node, request)
		} else {
			answer, err = rpc.Closed.Ask(ctx, j.cfg.Network, node, request)
		}
		if stop(); err == nil {
			err = json.Unmarshal(answer, &logs)
		}
		if err != nil {
			return nil, fmt.Errorf("broker %d, which has a replica, has not confirmed that the topic is closed: %w", node, err)
		}
	}
	return logs, nil
}

// AnswerClosed answers rpc.Closed. It also has the partitions that this broker leads upload all
// their records.
func (s *Service) AnswerClosed(ctx context.Context, _ int32, request []byte) ([]byte, error) {
	var q closedRequest
	if err := json.Unmarshal(request, &q); err != nil {
		return nil, fmt.Errorf("%w: %w", rpc.ErrMessage, err)
	}
	v := s.cfg.Controller.View()
	t := v.Topic(q.Topic)
	if t == nil || q.ClosedAt == 0 || v.Mount(t.ID).ClosedAt != q.ClosedAt && !s.cfg.Fault.AnswerUnclosed {
		return nil, errors.New("its metadata are not up to date")
	}
	logs := map[int32]closedLog{}
	for n := range int32(len(t.Partitions)) {
		p := s.cfg.Replica(record.PartitionID{Topic: t.ID, Partition: n})
		if p == nil {
			continue
		}
		// Confirm runs on the partition's loop, after every append that began before the close. It fails
		// unless this replica leads.
		before, leading := p.Marks()
		if !leading || p.Confirm(ctx) != nil {
			continue
		}
		if o, leading := p.Marks(); leading && o.Epoch == before.Epoch {
			if logs[n] = (closedLog{o.LogStart, o.LastStable, o.LogEnd}); o.Archived < o.LogEnd {
				p.Seal()
			}
		}
	}
	return json.Marshal(logs)
}

// withRetention returns a topic's own properties, with the retention and the cleanup policy that it
// has by this cluster's defaults. The defaults of another cluster could delete its records at once.
func (j *job) withRetention(t *cluster.Topic) map[string]string {
	s, configs := j.cfg.Controller.Settings(t), tieredConfigs(t.Configs)
	configs["retention.bytes"], configs["retention.ms"] = fmt.Sprint(s.RetentionBytes), "-1"
	if s.Retention >= 0 {
		configs["retention.ms"] = fmt.Sprint(s.Retention.Milliseconds())
	}
	var policy []string
	if s.CleanupCompact {
		policy = append(policy, "compact")
	}
	if s.CleanupDelete {
		policy = append(policy, "delete")
	}
	configs["cleanup.policy"] = strings.Join(policy, ",")
	return configs
}

// offer lets other clusters mount a released topic.
func (j *job) offer(ctx context.Context, t *cluster.Topic) (TopicOffer, error) {
	store, l := j.cfg.Store, j.cfg.Layout
	o := TopicOffer{Version: formatVersion, Cluster: manifest.ClusterName(l.ClusterID), Incarnation: l.Incarnation, Topic: t.Name, TopicID: t.ID.String(),
		Partitions: int32(len(t.Partitions)), Replicas: t.ReplicationFactor(), Configs: j.withRetention(t)}
	// Until the metadata in the bucket lack the topic, a restore of this cluster would bring it back.
	err := j.awaitSaved(ctx, func(v *cluster.View) bool { return v.Mount(t.ID).Released != nil || j.cfg.Fault.OfferUnsaved })
	if err == nil {
		err = j.cfg.AtOnce.Run(ctx, len(t.Partitions), func(ctx context.Context, n int) error {
			return restore.CloseLog(ctx, store, dirOf(l, t.Name, t.ID, int32(n)), "unmount"+j.id)
		})
	}
	if err == nil {
		var saved unmountState
		saved, err = j.savedState(ctx, t)
		o.Groups, o.Schemas, o.Sampled = saved.Groups, saved.Schemas, saved.Sampled
	}
	if err == nil {
		err = manifest.CheckRoot(ctx, store, l)
	}
	if err != nil {
		return o, err
	}
	body, err := json.Marshal(o)
	if err != nil {
		return o, err
	}
	// This may replace the void offer of an earlier incarnation (see valid).
	if err := store.Put(ctx, l.Offer(t.Name, t.ID), body); err != nil {
		return o, err
	}
	if err := j.cfg.Controller.ForgetMount(ctx, t.ID); err != nil {
		return o, err
	}
	j.dropSavedState(ctx, t) // only now: until then the offer may be written again
	return o, nil
}
