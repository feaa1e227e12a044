package cluster

import (
	"context"
	"errors"

	"tidewater/internal/record"
)

var errVersionReached = errors.New("the topic has that version")

// RaiseConfigVersion raises a topic's ConfigVersion to least, with one command for each step, and
// keeps its properties. It changes nothing if only this broker's view was behind.
func (c *Controller) RaiseConfigVersion(ctx context.Context, id record.TopicID, least uint64) (err error) {
	for err == nil {
		_, err = c.change(ctx, false, func(p planner) (Command, error) {
			t := p.v.Topic(id)
			if t == nil || t.ConfigVersion >= least {
				return nil, errVersionReached
			}
			return &SetTopicConfigs{Topic: id, Expected: t.ConfigVersion, Props: t.Configs}, nil
		})
	}
	if errors.Is(err, errVersionReached) {
		return nil
	}
	return err
}
