package cluster

import (
	"fmt"
	"maps"

	"tidewater/internal/featurelevel"
)

// The cluster's feature level is part of its state. Package featurelevel says what a level is, and
// which levels this build supports.

// canWork returns an error unless a build that supports the levels from least to most can be in a
// cluster at this level; 0 is not known.
func canWork(level, least, most uint32) error {
	if level == 0 || most == 0 || least <= level && level <= most {
		return nil
	}
	return fmt.Errorf("%w: the cluster works at feature level %d, this build at %d to %d: use a build that supports level %d",
		ErrFenced, level, least, most, level)
}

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

// works returns an error if this build does not support the view's level.
func (v *View) works() error { return canWork(v.featureLevel, featurelevel.Min, featurelevel.Max) }

// Lacks reports whether the view has another build or other defaults for a broker than its
// registration. A delayed request to join causes that. Then the broker has to register again.
func (v *View) Lacks(r *Registration) bool {
	b := v.brokers[r.ID]
	return b != nil && (b.Build != r.Build || !maps.Equal(b.Defaults, r.Defaults))
}
