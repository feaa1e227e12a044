package mount

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"tidewater/broker/cluster"
	"tidewater/broker/coordinator/group"
	"tidewater/internal/featurelevel"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/schema"
	"tidewater/tiering/archive"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

// TopicOffer is an unmounted topic, as the object at manifest.Layout.Offer describes it.
type TopicOffer struct {
	Version     int               `json:"version"`
	Cluster     string            `json:"cluster"`
	Incarnation uint32            `json:"incarnation"`
	Topic       string            `json:"topic"`
	TopicID     string            `json:"topic_id"`
	Partitions  int32             `json:"partitions"`
	Replicas    int               `json:"replicas"`
	Configs     map[string]string `json:"configs"`
	// Groups are the offsets that the topic's groups had at the unmount.
	Groups group.TopicOffsets `json:"groups,omitempty"`
	// Schemas are those of the topic.
	Schemas []schema.CarriedVersion `json:"schemas,omitempty"`
	// Sampled means that the unmount has not searched all records for schemas.
	Sampled bool `json:"sampled,omitempty"`
}

// summary returns the offer without its large parts.
func (o TopicOffer) summary() TopicOffer {
	o.Configs, o.Groups, o.Schemas = nil, nil, nil
	return o
}

// claim says which cluster mounts an offer, and the id that the topic gets there. A receipt has the
// same form, and says that the topic was created.
type claim struct {
	Version int    `json:"version"`
	Cluster string `json:"cluster"`
	Topic   string `json:"topic"`
	TopicID string `json:"topic_id"`
}

// The names of the objects in the folder of an unmounted topic.
const offerName, claimName, receiptName = "offer", "claim", "receipt"

// offersMax bounds the offers that a job lists.
const offersMax = 10_000

// folders returns the folders of the offers without a receipt, of all clusters in the bucket.
func (j *job) folders(ctx context.Context) (open []string, err error) {
	clusters, err := restore.Clusters(ctx, j.cfg.Store, j.cfg.Layout.Tenant)
	if err != nil {
		return nil, err
	}
	for _, id := range clusters {
		prefix := manifest.Layout{Tenant: j.cfg.Layout.Tenant, ClusterID: id}.UnmountedPrefix()
		for after, more := "", true; more; {
			page, err := j.cfg.Store.List(ctx, prefix, after, 0)
			if err != nil {
				return nil, fmt.Errorf("list unmounted topics: %w", err)
			}
			// A receipt sorts right after its offer.
			for _, o := range page.Objects {
				if folder, ok := strings.CutSuffix(o.Key, offerName); ok {
					open = append(open, folder)
				} else if n := len(open) - 1; n >= 0 && o.Key == open[n]+receiptName {
					open = open[:n]
				}
				after = o.Key
			}
			if more = page.More && len(page.Objects) > 0; len(open) > offersMax {
				return nil, fmt.Errorf("the bucket has more than %d unmounted topics", offersMax)
			}
		}
	}
	return open, nil
}

// list returns the topics that can be mounted.
func (j *job) list(ctx context.Context) ([]TopicOffer, error) {
	folders, err := j.folders(ctx)
	if err != nil {
		return nil, err
	}
	offers := make([]TopicOffer, len(folders))
	if err := j.cfg.AtOnce.Run(ctx, len(folders), func(ctx context.Context, i int) error {
		var offer TopicOffer
		err := getJSON(ctx, j.cfg.Store, folders[i]+offerName, &offer)
		if errors.Is(err, featurelevel.ErrTooOld) {
			return nil // it cannot be mounted, and must not hide the others
		}
		offers[i] = offer.summary()
		return err
	}); err != nil {
		return nil, err
	}
	return slices.DeleteFunc(offers, func(o TopicOffer) bool { return o.Topic == "" }), nil
}

// named returns the folders whose topic has the name or the id of the request. It reads the offer
// of the last one into o.
func (j *job) named(ctx context.Context, folders []string, o *TopicOffer) (found []string, _ error) {
	for _, f := range folders {
		byID := strings.HasSuffix(f, "~"+j.Topic+"/")
		if !byID && !strings.Contains(f, "/"+manifest.FolderTopic(j.Topic)+"~") {
			continue
		}
		var offer TopicOffer
		if err := getJSON(ctx, j.cfg.Store, f+offerName, &offer); err != nil {
			return nil, err
		}
		// Long names can differ in a part that the folder does not have.
		if byID || offer.Topic == j.Topic {
			found, *o = append(found, f), offer
		}
	}
	return found, nil
}

// find returns the offer that the request names, and its folder.
func (j *job) find(ctx context.Context) (from *sourceTopic, folder string, err error) {
	folders, err := j.folders(ctx)
	if err != nil {
		return nil, "", err
	}
	var o TopicOffer
	folders, err = j.named(ctx, folders, &o)
	if err != nil {
		return nil, "", err
	}
	if len(folders) == 0 {
		return nil, "", errors.New("the bucket has no such unmounted topic, or it was mounted already; " +
			"'tidewater topic mount' without a name lists those that can be mounted")
	}
	if len(folders) > 1 {
		return nil, "", fmt.Errorf("%d unmounted topics have this name: name one by its id, which 'tidewater topic mount' without a name lists", len(folders))
	}
	owner, errOwner := manifest.ParseClusterName(o.Cluster)
	id, errID := record.ParseTopicID(o.TopicID)
	l := manifest.Layout{Tenant: j.cfg.Layout.Tenant, ClusterID: owner, Incarnation: o.Incarnation}
	if errOwner != nil || errID != nil || l.Offer(o.Topic, id) != folders[0]+offerName {
		return nil, "", fmt.Errorf("read %s: %w: it describes another topic", folders[0]+offerName, manifest.ErrCorrupt)
	}
	return &sourceTopic{store: j.cfg.Store, layout: l, name: o.Topic, id: id, partitions: o.Partitions, replicas: o.Replicas, configs: o.Configs,
		groups: o.Groups, schemas: o.Schemas, sampled: o.Sampled}, folders[0], nil
}

// valid returns an error if a restore of the old cluster has brought the topic back, or still may.
// That happens only if the restore began before the offer was stored.
func valid(ctx context.Context, from *sourceTopic) error {
	newest, err := manifest.NewestIncarnation(ctx, from.store, from.layout)
	for n := newest; err == nil && n > from.layout.Incarnation; n-- {
		l := from.layout.At(n)
		complete, err := manifest.Newest(ctx, from.store, l.MetadataPrefix(), 0)
		if err != nil {
			return err
		}
		if complete == 0 && n == newest {
			return fmt.Errorf("a restore of cluster %s has not finished: finish it, then mount the topic", manifest.ClusterName(l.ClusterID))
		}
		has, err := manifest.Newest(ctx, from.store, dirOf(l, from.name, from.id, 0).ManifestPrefix(), 0)
		if err != nil {
			return err
		}
		if complete > 0 && has > 0 {
			return fmt.Errorf("a restore of cluster %s has brought the topic back: unmount it there again", manifest.ClusterName(l.ClusterID))
		}
	}
	return err
}

// mount makes an unmounted topic one of this cluster, or continues to.
func (j *job) mount(ctx context.Context) (Result, error) {
	from, folder, err := j.find(ctx)
	if err != nil {
		return Result{}, err
	}
	c, id, err := j.claim(ctx, from, folder)
	if err != nil {
		return Result{}, err
	}
	v, err := j.cfg.Controller.Fresh(ctx)
	if err != nil {
		return Result{}, err
	}
	result := Result{Topic: c.Topic}
	// Without a receipt, an earlier attempt may still have created the topic.
	gone := false
	if v.Topic(id) != nil {
		err = j.addOffsets(ctx, from, v.Topic(id).Ref(), from.groups)
	} else if gone, err = j.wasCreated(ctx, v, c.Topic, id); err == nil && !gone {
		result.Logs, err = j.adopt(ctx, from, id)
	}
	// If this cluster is lost before its metadata in the bucket have the topic, the restored one must
	// be able to mount it again.
	if err == nil && !gone {
		err = j.awaitSaved(ctx, func(v *cluster.View) bool { return v.Topic(id) != nil })
	}
	if err == nil {
		_, err = createJSON(ctx, j.cfg.Store, folder+receiptName, c)
	}
	if err != nil {
		return Result{}, fmt.Errorf("%w; run the command again, on this cluster", err)
	}
	if gone {
		return Result{}, fmt.Errorf("it was mounted as %s already, and has been deleted or unmounted since", c.Topic)
	}
	return result, nil
}

func (j *job) adopt(ctx context.Context, from *sourceTopic, id record.TopicID) ([]Log, error) {
	spec, err := j.plan(ctx, from, id)
	if err != nil {
		return nil, err
	}
	j.noteNewHashes(from, spec)
	// The schemas come before the topic, whose table begins to read its records at once.
	if err := j.carrySchemas(ctx, from, spec, false); err != nil {
		return nil, err
	}
	logs, err := j.prepare(ctx, from, spec, nil)
	if err != nil {
		return nil, err
	}
	origin := j.origin(from, from.layout)
	for n, log := range logs {
		origin.Logs[int32(n)] = manifest.OriginLog{End: log.End}
	}
	if err := j.saveOrigin(ctx, origin, from, spec); err != nil {
		return nil, err
	}
	if err := j.awaitGroups(ctx, spec.Name, from.groups); err != nil {
		return nil, err
	}
	return logs, j.create(ctx, from, spec, from.groups)
}

// claim reserves an offer for this cluster, and returns the id of the new topic. The claim fixes
// the new name, too.
func (j *job) claim(ctx context.Context, from *sourceTopic, folder string) (c claim, id record.TopicID, err error) {
	own := manifest.ClusterName(j.cfg.Layout.ClusterID)
	if err = getJSON(ctx, j.cfg.Store, folder+claimName, &c); errors.Is(err, objstore.ErrNotFound) {
		// A claim is never given back, so everything that can be checked is checked before it.
		var spec cluster.TopicSpec
		if id, err = j.cfg.Controller.NewTopicID(); err == nil {
			spec, err = j.plan(ctx, from, id)
		}
		if err == nil {
			err = valid(ctx, from)
		}
		if err == nil {
			err = j.carrySchemas(ctx, from, spec, true)
		}
		if err == nil {
			_, err = createJSON(ctx, j.cfg.Store, folder+claimName, claim{formatVersion, own, spec.Name, id.String()})
		}
		if err == nil {
			err = getJSON(ctx, j.cfg.Store, folder+claimName, &c)
		}
	}
	if err != nil {
		return c, id, err
	}
	if c.Cluster != own && !j.cfg.Fault.IgnoreClaim {
		return c, id, fmt.Errorf("cluster %s is mounting it: run the command there to finish that", c.Cluster)
	}
	if c.Topic != cmp.Or(j.As, from.name) {
		return c, id, fmt.Errorf("an earlier attempt began to mount it as %s: add --as %s to finish that", c.Topic, c.Topic)
	}
	id, err = record.ParseTopicID(c.TopicID)
	return c, id, err
}

// wasCreated reports whether a topic that the view lacks has existed. Its objects may then be about
// to be deleted, or belong to another topic.
func (j *job) wasCreated(ctx context.Context, v *cluster.View, name string, id record.TopicID) (bool, error) {
	if v.Mount(id).Released != nil || slices.ContainsFunc(v.Deletions(), func(d *cluster.Deletion) bool { return d.Topic == id }) {
		return true, nil
	}
	// The controller forgets a topic only after the bucket has the mark of its deletion, or its offer.
	if _, err := j.cfg.Store.Head(ctx, j.cfg.Layout.Offer(name, id)); !errors.Is(err, objstore.ErrNotFound) {
		return err == nil, err
	}
	for n := j.cfg.Layout.Incarnation; n > 0; n-- {
		if deleted, err := archive.MarkedDeleted(ctx, j.cfg.Store, j.cfg.Layout.At(n), name, id); err != nil || deleted {
			return deleted, err
		}
	}
	return false, nil
}
