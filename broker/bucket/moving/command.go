package moving

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"tidewater/broker/cluster"
	"tidewater/iceberg/relocate"
	"tidewater/internal/featurelevel"
	"tidewater/internal/objstore"
	"tidewater/tiering/manifest"
	"tidewater/tiering/move"
	"tidewater/tiering/restore"
)

// Options are the flags of 'tidewater bucket move'.
type Options struct {
	// To is the URL of the new bucket.
	To string
	// Without are the node IDs of brokers that need not answer.
	Without []int32
	// WithoutTables is relocate.Rewriter.Without.
	WithoutTables []string
	// AllClusters allows a move of several clusters.
	AllClusters bool
	// The rest: see move.Options.
	AnswerWait, PauseMax time.Duration
	Workers              int
	Progress             func(move.Progress)
}

// BrokerName is the name under which a broker answers a move.
func BrokerName(clusterID [16]byte, node int32) string {
	return fmt.Sprintf("%d@%s", node, manifest.ClusterName(clusterID))
}

// Move takes the clusters to another bucket; see move.Run.
func (b *Buckets) Move(ctx context.Context, o Options) (move.Report, error) {
	to, err := b.open(o.To)
	if err != nil {
		return move.Report{}, fmt.Errorf("--to: %w", err)
	}
	// A move writes its first steps to both buckets. move.Run reports all other errors of the stores.
	for _, store := range []objstore.Store{b.Configured(), to.Store} {
		if err := restore.CheckLevels(ctx, store); errors.Is(err, featurelevel.ErrTooOld) {
			return move.Report{}, err
		}
	}
	return move.Run(ctx, b.follow, move.Options{
		To: to.bucket(), ID: rand.Text(), AnswerWait: o.AnswerWait, PauseMax: o.PauseMax, Workers: o.Workers, Progress: o.Progress,
		Prepare: func(ctx context.Context, from move.Bucket) (move.Plan, error) {
			tables := &relocate.Rewriter{Store: from.Store, From: b.known(from.URL).Where.Root(),
				To: to.Where.Root(), Prefix: move.Prefix, Without: o.WithoutTables}
			if strings.HasPrefix(tables.To+"/", tables.From+"/"+move.Prefix) || strings.HasPrefix(tables.From+"/", tables.To+"/"+move.Prefix) {
				return move.Plan{}, fmt.Errorf("one of %s and %s is inside the other's folder %s: choose another prefix", tables.From, tables.To, move.Prefix)
			}
			brokers, err := brokersOf(ctx, from, o)
			return move.Plan{Brokers: brokers, Rewrite: tables.Rewrite, Verbatim: tables.Verbatim}, err
		},
	})
}

// Cancel ends the move that is under way; see move.Cancel.
func (b *Buckets) Cancel(ctx context.Context) (current, abandoned string, err error) {
	return move.Cancel(ctx, b.follow)
}

// brokersOf returns the brokers that must answer a move.
func brokersOf(ctx context.Context, from move.Bucket, o Options) (brokers []string, err error) {
	ids, err := restore.Clusters(ctx, from.Store, "")
	switch {
	case err != nil:
		return nil, err
	case len(ids) == 0:
		return nil, fmt.Errorf("%s has no cluster: check --bucket", from.URL)
	case len(ids) > 1 && !o.AllClusters:
		return nil, fmt.Errorf("%s has %d clusters, which can only move together: add --all-clusters", from.URL, len(ids))
	}
	for _, id := range ids {
		v, err := viewOf(ctx, from, id)
		if err != nil {
			return nil, fmt.Errorf("read the metadata of cluster %s: %w", manifest.ClusterName(id), err)
		}
		for _, broker := range v.Brokers() {
			if !slices.Contains(o.Without, broker.ID) {
				brokers = append(brokers, BrokerName(id, broker.ID))
			}
		}
	}
	return brokers, nil
}

func viewOf(ctx context.Context, from move.Bucket, id [16]byte) (*cluster.View, error) {
	l, err := restore.Find(ctx, from.Store, "", id, nil)
	if err != nil {
		return nil, err
	}
	m, err := manifest.NewestMetadata(ctx, from.Store, l)
	if err != nil {
		return nil, err
	}
	return cluster.DecodeView(m.Blob)
}
