package manifest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"tidewater/internal/objstore"
	"tidewater/internal/record"
)

// originVersion is the version of an Origin.
const originVersion = 1

// Origin says which topic a mounted or restored one continues. It exists from before the new topic
// is created until that topic's tables have the old history (docs/decisions/0036).
type Origin struct {
	Version int `json:"version"`
	// Cluster and Incarnation had the old topic's logs.
	Cluster     string `json:"cluster"`
	Incarnation uint32 `json:"incarnation"`
	Topic       string `json:"topic"`
	TopicID     string `json:"topic_id"`
	// Namespace is that of the old topic's table.
	Namespace string `json:"namespace"`
	// AtMs is the time of a restore, in ms since the Unix epoch; 0 for the newest state.
	AtMs int64               `json:"at_ms,omitempty"`
	Logs map[int32]OriginLog `json:"logs"`
}

// OriginLog says how much of a partition the new topic has.
type OriginLog struct {
	// End is exclusive. Uncommitted has the first offsets of the transactions that the restore has
	// aborted.
	End         record.Offset   `json:"end"`
	Uncommitted []record.Offset `json:"uncommitted,omitempty"`
	Aborted     AbortedRecords  `json:"aborted,omitempty"`
}

// AbortedRecords has the offsets of the records that restores have aborted in one log. The key is
// the offset at which a restore began to abort the transactions of one producer. A key is missing
// if that restore has not listed the records.
type AbortedRecords map[record.Offset][]Span

// With returns the records of both lists. It changes neither.
func (a AbortedRecords) With(b AbortedRecords) AbortedRecords {
	if len(b) == 0 {
		return a
	}
	all := maps.Clone(b)
	for first, spans := range a { // the order does not matter
		all[first] = slices.Concat(spans, all[first])
	}
	return all
}

// OriginPrefix returns the prefix of the cluster's origins, which the id of the new topic follows.
// It is outside all incarnations, as the tables are.
func (l Layout) OriginPrefix() string { return l.cluster() + "origins/" }

// Save stores the origin of a topic.
func (o *Origin) Save(ctx context.Context, store objstore.Store, l Layout, topic record.TopicID) error {
	o.Version = originVersion
	body, err := json.Marshal(o)
	if err == nil {
		err = store.Put(ctx, l.OriginPrefix()+topic.String(), body)
	}
	if err != nil {
		return fmt.Errorf("store the origin of topic %s: %w", topic, err)
	}
	return nil
}

// ReadOrigin returns the origin of a topic, or nil if it has none.
func ReadOrigin(ctx context.Context, store objstore.Store, l Layout, topic record.TopicID) (*Origin, error) {
	key := l.OriginPrefix() + topic.String()
	body, err := store.Get(ctx, key, 0, -1)
	if errors.Is(err, objstore.ErrNotFound) {
		return nil, nil
	}
	var o Origin
	if err == nil && json.Unmarshal(body, &o) != nil {
		err = ErrCorrupt
	} else if o.Version > originVersion {
		err = ErrVersion
	}
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", key, err)
	}
	if o.TopicID == "" {
		return nil, nil
	}
	return &o, nil
}

// ForgetOrigin deletes the origin of a topic. In a bucket that refuses deletes it stores an empty
// one.
func ForgetOrigin(ctx context.Context, store objstore.Store, l Layout, topic record.TopicID) error {
	err := store.Delete(ctx, l.OriginPrefix()+topic.String())
	if errors.Is(err, objstore.ErrDeleteRefused) {
		return new(Origin).Save(ctx, store, l, topic)
	}
	return err
}
