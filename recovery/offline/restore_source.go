package offline

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"tidewater/broker/cluster"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

const (
	// sourceQuiet is how long a cluster must have written nothing before a restore takes it for
	// dead. A running broker writes a tail object every ten seconds, if the bucket can be reached.
	sourceQuiet = time.Minute
	// emptyNamed is how many topics are named that come back empty.
	emptyNamed = 20
)

// source finds the cluster to restore. Unless the caller knows that it is dead
// (RestoreConfig.TakeOver), the error for one that wrote a moment ago says what a restore would do
// to it. The store must be fit for the fence that keeps the old cluster and the new one apart.
func (r *restorer) source(ctx context.Context) (manifest.Layout, error) {
	l, err := restore.Find(ctx, r.store, "", r.cfg.ClusterID, r.cfg.Topics)
	if err != nil {
		return l, err
	}
	if r.cfg.Replaces != 0 {
		if r.replaces, err = r.checkReplaces(ctx, l); err != nil {
			return l, err
		}
	}
	m, err := manifest.NewestMetadata(ctx, r.store, l)
	if err != nil {
		return l, err
	}
	if r.empty, err = r.untieredTopics(m.Blob); err != nil {
		return l, err
	}
	// Before anything is fenced: a missing key is a mistake that the operator can correct.
	if _, err := r.openSecrets(m.Blob); err != nil {
		return l, err
	}
	// A partial restore checks the topics of its scope. A promote has checked before its last step.
	if !r.cfg.Scope.Partial() && r.cfg.promoted == 0 {
		if err := r.checkHashKeys(m.Blob); err != nil {
			return l, err
		}
	}
	if r.cfg.Rehearse {
		return l, nil // it neither fences anybody nor depends on a fence
	}
	if !r.cfg.TakeOver {
		age, err := restore.Quiet(ctx, r.store, l)
		if err != nil {
			return l, err
		}
		if age < sourceQuiet {
			return l, r.stillWrites(l, age)
		}
	}
	if r.cfg.promoted != 0 {
		return l, nil // the promote has probed the bucket, before it stopped the source
	}
	if err := objstore.Probe(ctx, r.store, fmt.Sprintf("%016x", rand.Uint64())); err != nil {
		return l, fmt.Errorf("probe the bucket: %w", err)
	}
	return l, nil
}

// checkReplaces returns the incarnation that the restore may fence. That is the one that it names,
// or one that the same command has made for this directory before it died.
func (r *restorer) checkReplaces(ctx context.Context, source manifest.Layout) (uint32, error) {
	l, err := restore.Standing(ctx, r.store, source)
	if err != nil || l.Incarnation == r.cfg.Replaces {
		return l.Incarnation, err
	}
	root, err := manifest.ReadRoot(ctx, r.store, l)
	if err != nil {
		return 0, err
	}
	// This directory belongs to no cluster, so its restore has not succeeded. But the directory may be
	// a copy, and brokers may run on the original.
	if strings.HasPrefix(root.Writer, r.writerPrefix()) {
		if age, err := restore.Quiet(ctx, r.store, l); err != nil || age == restore.Never {
			return l.Incarnation, err
		}
	}
	return 0, fmt.Errorf("cluster %s is at incarnation %d, not %d, so nothing was restored or fenced; "+
		"name incarnation %[2]d only if you want to replace that one", cluster.FormatID(l.ClusterID), l.Incarnation, r.cfg.Replaces)
}

// registeredBrokers is restore.Config.Brokers.
func registeredBrokers(metadata []byte) (ids []int32, _ error) {
	v, err := cluster.DecodeView(metadata)
	if err != nil {
		return nil, fmt.Errorf("read cluster metadata: %w", err)
	}
	for _, b := range v.Brokers() {
		ids = append(ids, b.ID)
	}
	return ids, nil
}

// writerPrefix is the same for all runs of one command in one directory.
func (r *restorer) writerPrefix() string { return fmt.Sprintf("%x-%d-", r.disk[:], r.cfg.Replaces) }

// openSecrets decrypts the secrets of cluster metadata, which stays in the data directory until the
// cluster has started. It notes the users whose passwords are not there.
func (r *restorer) openSecrets(blob []byte) ([]byte, error) {
	v, err := cluster.DecodeView(blob)
	if err != nil {
		return nil, fmt.Errorf("read cluster metadata: %w", err)
	}
	opened, locked, err := v.Unseal(r.cfg.Keys())
	if err != nil && !r.cfg.WithoutPasswords {
		return nil, fmt.Errorf("decrypt the users' passwords: %w: add the cluster's key to metadata-key-file; "+
			"if the key is lost, add --without-passwords and give these users new passwords afterwards: %s", err, topicNames(locked))
	}
	r.locked = locked
	return opened.EncodeWithSecrets(), nil
}

// checkHashKeys fails if topics of the metadata would refuse all records for lack of a key.
func (r *restorer) checkHashKeys(blob []byte) error {
	if r.cfg.WithoutHashKeys {
		return nil
	}
	v, err := cluster.DecodeView(blob)
	if err != nil {
		return fmt.Errorf("read cluster metadata: %w", err)
	}
	keys := sync.OnceValues(r.cfg.HashKeys)
	var refusing []string
	for _, t := range v.Topics() {
		p := t.Policy()
		if !p.Hashes() {
			continue
		}
		ids, err := keys()
		if err != nil {
			return fmt.Errorf("policy-key-file: %w", err)
		}
		if p.LacksKey(ids) {
			refusing = append(refusing, fmt.Sprintf("%s (key %s)", t.Name, p.HashKey))
		}
	}
	if len(refusing) == 0 {
		return nil
	}
	return fmt.Errorf("these topics would refuse all records, because the key for their hashes is missing: %s; set policy-key-file as on the source; "+
		"if the key is lost, add --without-hash-keys and give the topics a new one afterwards", topicNames(refusing))
}

func (r *restorer) stillWrites(l manifest.Layout, age time.Duration) error {
	text := fmt.Sprintf("cluster %s wrote to the bucket %s ago and may still be running. A restore fences it for good: "+
		"its tiered topics reject new records. Stop its brokers, wait a minute and try again, or add --take-over if they are gone; "+
		"to try a restore without any effect on the cluster, add --rehearse",
		cluster.FormatID(l.ClusterID), age.Round(time.Second))
	if len(r.empty) > 0 {
		text += ". Topics that are not tiered come back empty: " + topicNames(r.empty)
	}
	return errors.New(text)
}

// topicNames lists topics for people.
func topicNames(names []string) string {
	if more := len(names) - emptyNamed; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:emptyNamed], ", "), more)
	}
	return strings.Join(names, ", ")
}

// untieredTopics reads the topics out of a metadata blob whose records are not in the bucket.
// Internal topics count, too.
func (r *restorer) untieredTopics(blob []byte) ([]string, error) {
	v, err := cluster.DecodeView(blob)
	if err != nil {
		return nil, fmt.Errorf("read cluster metadata: %w", err)
	}
	tiered, err := r.cfg.Topics(blob)
	if err != nil {
		return nil, err
	}
	inBucket := map[record.TopicID]bool{}
	for _, t := range tiered {
		inBucket[t.ID] = true
	}
	var out []string
	for _, t := range v.Topics() {
		if !inBucket[t.ID] {
			out = append(out, t.Name)
		}
	}
	return out, nil
}
