package mount

import (
	"context"
	"errors"

	"tidewater/broker/cluster"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

// The job copies no table. It stores the new topic's origin before it creates the topic, and the
// topic's committer copies the old table's history from there.

// origin returns the origin for a topic that continues the logs of from in incarnation l.
func (j *job) origin(from *sourceTopic, l manifest.Layout) *manifest.Origin {
	return &manifest.Origin{Cluster: manifest.ClusterName(l.ClusterID), Incarnation: l.Incarnation, Topic: from.name, TopicID: from.id.String(),
		Namespace: j.cfg.Controller.Settings(&cluster.Topic{Configs: from.configs}).Iceberg.Namespace, Logs: map[int32]manifest.OriginLog{}}
}

// saveOrigin stores the origin of the new topic, if that or the old one has a table.
func (j *job) saveOrigin(ctx context.Context, o *manifest.Origin, from *sourceTopic, spec cluster.TopicSpec) error {
	for _, configs := range []map[string]string{from.configs, spec.Configs} {
		if j.cfg.Controller.Settings(&cluster.Topic{Configs: configs}).Iceberg.On() {
			return o.Save(ctx, j.cfg.Store, j.cfg.Layout, spec.ID)
		}
	}
	return nil
}

// saveRestoredOrigin is saveOrigin for a restore. The fork of its rehearsal says where the logs
// end, and which transactions it has aborted.
func (j *job) saveRestoredOrigin(ctx context.Context, from *sourceTopic, at *restore.PointInTime, spec cluster.TopicSpec) error {
	shared, err := restore.SharedLogs(ctx, from.store, from.layout, at.Source.Incarnation)
	if err != nil {
		return err
	}
	if shared == nil {
		return errors.New("the restore has not recorded where the logs end")
	}
	o := j.origin(from, at.Source)
	for id, s := range shared {
		if id.Topic == from.id {
			o.Logs[id.Partition] = manifest.OriginLog{End: s.End, Uncommitted: s.Uncommitted, Aborted: s.Aborted}
			if len(s.Pasts) > 0 {
				o.AtMs = s.Pasts[0].AtMs
			}
		}
	}
	return j.saveOrigin(ctx, o, from, spec)
}
