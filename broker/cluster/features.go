package cluster

import (
	"fmt"
	"maps"
)

// A feature level is a set of features on which all brokers of a cluster can rely. A build supports
// a range of levels. It reads the data of every level in this range. It writes the data of a level
// only after the cluster was raised to that level, by a command that cannot be undone. Until then,
// every broker can go back to the build before. So with two builds in a cluster, the older one
// never gets data that it cannot read, neither from the network nor from its disks.
//
// To add data that other brokers or builds must understand: raise featureLevelMax, read the data at
// once, and write it from the new level on. Also lower the numbers in features_old.go by as much:
// tests take that build for the one before.
const (
	// FeatureLevelMin is the lowest level that this build supports.
	FeatureLevelMin uint32 = 1
	// FeatureLevelMax is the highest level, and that of a new cluster.
	FeatureLevelMax uint32 = featureLevelMax

	// levelBuilds: brokers report their build.
	levelBuilds uint32 = 2
	// levelSecurity: the controller has credentials and ACLs.
	levelSecurity uint32 = 3
	// LevelGroups: __consumer_offsets may have groups of the consumer protocol (KIP-848). Older
	// coordinators cannot read them.
	LevelGroups uint32 = 3
	// LevelCompaction: compaction may leave segments with only some of their batches.
	LevelCompaction uint32 = 3
	// LevelJoining: several segments may be joined into one. After a crash, both forms may exist.
	LevelJoining uint32 = 5
	// LevelTransactions: transactional ids exist. Brokers ask each other about them, and write markers.
	LevelTransactions uint32 = 3
	// LevelStreams: __consumer_offsets may have streams groups (KIP-1071).
	LevelStreams uint32 = 5
	// LevelDatedMarkers: markers have the start time of their transaction, and producer snapshots store
	// it.
	LevelDatedMarkers uint32 = 5
	// LevelForgottenArchive: a partition's log may say that what was archived no longer counts.
	LevelForgottenArchive uint32 = 5
	// levelQuotas: the controller has client quotas.
	levelQuotas uint32 = 4
	// LevelShares: __consumer_offsets may have share groups (KIP-932), and brokers
	// ask each other's coordinators about share-partitions.
	LevelShares uint32 = 5
	// levelResources: the controller has properties of groups and client metrics.
	levelResources uint32 = 5
	// levelDelegation: the controller has delegation tokens.
	levelDelegation uint32 = 5
	// levelEpochs: the leader epochs of new partitions begin above those of deleted ones.
	levelEpochs uint32 = 5
	// levelModes: maintenance and draining of a broker change independently, and only while the brokers
	// that must be up are not in maintenance.
	levelModes uint32 = 5
	// levelLogCuts: partitions remember where restores and recoveries ended their logs.
	levelLogCuts uint32 = 6
	// levelTimeType: topics may have tidewater.iceberg.time.type.
	levelTimeType uint32 = 6
	// levelSecret: the cluster has a secret that all brokers share.
	levelSecret uint32 = 7
	// LevelFarBrokers: replicas far from their leader promise it longer leases, and each new leader
	// waits for them.
	LevelFarBrokers uint32 = 7
	// LevelTieredCompaction: tiered topics may be compacted, and their manifests say how far they
	// are.
	LevelTieredCompaction uint32 = 8
	// LevelBucketMove: brokers follow the steps of a bucket move.
	LevelBucketMove uint32 = 8
	// levelMounts: topics may begin with records in the bucket, and may be closed for an unmount.
	levelMounts uint32 = 8
	// levelRoles: ACLs may name roles and groups. An older broker would ignore what a role denies.
	levelRoles uint32 = 9
	// LevelSuccession: the metadata has what a restored or promoted cluster needs to keep the promises
	// of this one. docs/formats/README.md lists all that this level brings.
	LevelSuccession uint32 = 10
)

// canWork returns an error unless a build that supports the levels from least to most can be in a
// cluster at this level; 0 is not known.
func canWork(level, least, most uint32) error {
	if level == 0 || most == 0 || least <= level && level <= most {
		return nil
	}
	return fmt.Errorf("%w: the cluster works at feature level %d, this build at %d to %d: use a build that can", ErrFenced, level, least, most)
}

// works returns an error if this build does not support the view's level.
func (v *View) works() error { return canWork(v.featureLevel, FeatureLevelMin, FeatureLevelMax) }

// canRaise returns why the cluster cannot get a level. The level is never lowered, and the builds
// of all brokers must support it, also those of offline brokers.
func (v *View) canRaise(level uint32) error {
	if level < v.featureLevel {
		return fmt.Errorf("%w: the cluster works at %d and can never go back to %d", ErrFeatureLevel, v.featureLevel, level)
	}
	for _, b := range v.Brokers() {
		if level <= b.FeatureMax && level >= b.FeatureMin {
			continue
		}
		if b.FeatureMax == 0 {
			return fmt.Errorf("%w: broker %d has not said yet what its build can", ErrFeatureLevel, b.ID)
		}
		return fmt.Errorf("%w: broker %d's build works at %d to %d, not at %d", ErrFeatureLevel, b.ID, b.FeatureMin, b.FeatureMax, level)
	}
	return nil
}

// Lacks reports whether the cluster's level now allows something in a broker's registration that
// was not stored before. Then the broker has to register again.
func (v *View) Lacks(r *Registration) bool {
	b := v.brokers[r.ID]
	return b != nil && (v.featureLevel >= levelBuilds && b.Build != r.Build || v.featureLevel >= LevelSuccession && !maps.Equal(b.Defaults, r.Defaults))
}
