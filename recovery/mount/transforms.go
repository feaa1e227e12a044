package mount

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"tidewater/broker/cluster"
	"tidewater/broker/coordinator/group"
)

// orphanedTransforms returns the transforms that have lost from as their input, and whose position
// is among the offsets.
func orphanedTransforms(v *cluster.View, from *sourceTopic, offsets group.TopicOffsets) []*cluster.Transform {
	if v.Topic(from.id) != nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(v.Transforms()), func(t *cluster.Transform) bool { return t.Input.ID != from.id || len(offsets[t.Group()]) == 0 })
}

// returnInput gives the new topic, with their old positions, to the transforms that have read the
// old one. Under another name the topic is no replacement, so a note only names the positions.
func (j *job) returnInput(ctx context.Context, from *sourceTopic, topic cluster.TopicRef, offsets group.TopicOffsets) {
	for _, t := range orphanedTransforms(j.cfg.Controller.View(), from, offsets) {
		var position []string
		for _, o := range offsets[t.Group()] {
			position = append(position, fmt.Sprintf("%d:%d", o.Partition, o.Offset))
		}
		if topic.Name != t.Input.Name {
			j.note("transform %s was at %s of %s: deploy it with the new input and --from", t.Name, some(position), t.Input.Name)
		} else if err := j.holdAt(ctx, t, topic, group.TopicOffsets{t.Group(): offsets[t.Group()]}); err != nil {
			j.note("transform %s was at %s, but has not got its input back: %v; deploy it with --from", t.Name, some(position), err)
		} else {
			j.note("transform %s has its input back, at %s: continue with 'tidewater transform resume %[1]s'", t.Name, some(position))
		}
	}
}

// holdAt stores the position of a transform, and then its new input.
//
// The transform does not start by itself. Its position is that of the restore's time, while its
// output may go further. Only a person can accept that some output is written twice.
func (j *job) holdAt(ctx context.Context, old *cluster.Transform, input cluster.TopicRef, position group.TopicOffsets) error {
	var refused error
	err := j.await(ctx, func() error {
		v, err := j.cfg.Controller.Fresh(ctx)
		if err != nil {
			return err
		}
		t := v.Transform(old.Name)
		if t == nil || t.Run != old.Run {
			refused = cluster.ErrTransformChanged
			return nil
		}
		if _, err := j.cfg.Groups.Add(ctx, input.Name, position); err != nil {
			return err
		}
		held := *t
		held.Input, held.State, held.Detail = input, cluster.TransformHeld, ""
		held.Cause = fmt.Sprintf("its input %s was restored or mounted, with the position of that time. If it has read further since, "+
			"it writes that output again. Check the position, then run 'tidewater transform resume %s'", input.Name, t.Name)
		if t.State == cluster.TransformHeld {
			held.Cause = t.Cause // an earlier restore's warning about the output must stay
		}
		// The controller's leader may stop the transform at the same moment, for its lost input.
		if _, refused = j.cfg.Groups.SetTransform(ctx, held); errors.Is(refused, cluster.ErrTransformChanged) {
			return refused
		}
		return nil
	})
	return cmp.Or(err, refused)
}
