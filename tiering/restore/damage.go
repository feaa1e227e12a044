package restore

import (
	"context"
	"errors"

	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// DamageError reports that objects of some topics are missing or damaged, and that the other topics
// have passed the same step. A restore without these topics can succeed.
type DamageError struct{ Topics []Damage }

// Damage is the first fault that a restore found in a topic.
type Damage struct {
	Topic string
	Err   error
}

func (e *DamageError) Error() string { return errors.Join(e.Unwrap()...).Error() }

// Unwrap returns the fault of each topic.
func (e *DamageError) Unwrap() (errs []error) {
	for _, d := range e.Topics {
		errs = append(errs, d.Err)
	}
	return errs
}

// errTailDamage marks damage in a tail object. The operator decides about it (Config.EndAtDamage).
var errTailDamage = errors.New("if it stays so, restore with --end-at-damage")

// IsDamage reports whether an error means that an object is missing or corrupt. Trying again does
// not help then.
func IsDamage(err error) bool {
	return errors.Is(err, objstore.ErrNotFound) || errors.Is(err, manifest.ErrCorrupt) || errors.Is(err, record.ErrCorrupt)
}

// EachLog is Each for partitions. topic returns the topic of each. A partition with missing or
// damaged objects does not stop the others: the error is a *DamageError with all such topics.
func (cfg *Config) EachLog(ctx context.Context, n int, topic func(i int) string, do func(ctx context.Context, i int) error) error {
	damage := make([]error, n)
	if err := cfg.Each(ctx, n, func(ctx context.Context, i int) error {
		err := do(ctx, i)
		if IsDamage(err) && !errors.Is(err, errTailDamage) {
			damage[i], err = err, nil
		}
		return err
	}); err != nil {
		return err
	}
	var all []Damage
	// The partitions of a topic follow each other.
	for i, err := range damage {
		if err != nil && (len(all) == 0 || all[len(all)-1].Topic != topic(i)) {
			all = append(all, Damage{Topic: topic(i), Err: err})
		}
	}
	if len(all) > 0 {
		return &DamageError{Topics: all}
	}
	return nil
}
