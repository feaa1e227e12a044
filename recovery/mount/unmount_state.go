package mount

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"tidewater/broker/cluster"
	"tidewater/broker/coordinator/group"
	"tidewater/internal/objstore"
	"tidewater/schema"
)

// unmountState is the object at manifest.Layout.Unmounting. It has the fields of a TopicOffer that
// an unmount collects before the release.
type unmountState struct {
	Version int                     `json:"version"`
	Groups  group.TopicOffsets      `json:"groups"`
	Schemas []schema.CarriedVersion `json:"schemas,omitempty"`
	Sampled bool                    `json:"sampled,omitempty"`
}

// saveState adds the offsets of a closed topic to saved and stores it, so that it outlasts a crash
// after the release. closed is the view in which the topic was drained.
func (j *job) saveState(ctx context.Context, closed *cluster.View, t *cluster.Topic, saved unmountState) error {
	if j.cfg.Groups == nil && j.cfg.Schemas == nil {
		return nil
	}
	if err := j.await(ctx, func() (err error) {
		if j.cfg.Groups != nil {
			saved.Groups, err = j.cfg.Groups.Read(ctx, t.Name, offsetsBytesMax)
		}
		return err
	}); errors.Is(err, group.ErrTooManyOffsets) {
		return fmt.Errorf("%w: delete groups of this topic that are not needed (see 'tidewater group list')", err)
	} else if err != nil {
		return fmt.Errorf("read the offsets of its groups: %w", err)
	}
	body, err := json.Marshal(saved)
	if err != nil {
		return err
	}
	// If another job has released the topic, the coordinators may have deleted the offsets already.
	v, err := j.cfg.Controller.Fresh(ctx)
	if err != nil || v.Topic(t.ID) == nil {
		return err
	}
	if v.Mount(t.ID).ClosedAt != closed.Mount(t.ID).ClosedAt {
		return errCanceled // newer records may name other schemas
	}
	return j.cfg.Store.Put(ctx, j.cfg.Layout.Unmounting(t.Name, t.ID), body)
}

// savedState returns what saveState has stored.
func (j *job) savedState(ctx context.Context, t *cluster.Topic) (unmountState, error) {
	var saved unmountState
	err := getJSON(ctx, j.cfg.Store, j.cfg.Layout.Unmounting(t.Name, t.ID), &saved)
	if errors.Is(err, objstore.ErrNotFound) {
		// None were saved, or another job has finished the offer, which has them in the same form.
		err = getJSON(ctx, j.cfg.Store, j.cfg.Layout.Offer(t.Name, t.ID), &saved)
	}
	if errors.Is(err, objstore.ErrNotFound) {
		return saved, nil
	}
	return saved, err
}

// dropSavedState deletes what saveState has stored. A failure leaves only an unused object.
func (j *job) dropSavedState(ctx context.Context, t *cluster.Topic) {
	if j.cfg.Groups == nil && j.cfg.Schemas == nil {
		return
	}
	ctx, stop := context.WithTimeout(ctx, askTimeout)
	defer stop()
	if err := j.cfg.Store.Delete(ctx, j.cfg.Layout.Unmounting(t.Name, t.ID)); err != nil && !errors.Is(err, objstore.ErrDeleteRefused) {
		j.cfg.Log.Warn("failed to delete the saved state of an unmount", "topic", t.Name, "error", err)
	}
}
