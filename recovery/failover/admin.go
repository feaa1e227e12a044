package failover

import (
	"context"
	"errors"
	"fmt"

	"tidewater/broker/admin"
	"tidewater/broker/bucket"
	"tidewater/broker/cluster"
	"tidewater/recovery/offline"
)

// Admin returns what the admin API does about promotes. written is the bucket that this broker
// writes to, nil if it writes to none.
func (p *Promotion) Admin(written *bucket.Bucket) admin.Promotion {
	return admin.Promotion{
		Begin: func(decode admin.Decode) error {
			o := offline.PromoteOptions{Wait: offline.PromoteWaitDefault}
			if err := decode(&o); err != nil {
				return fmt.Errorf("%w: %w", cluster.ErrInvalidRequest, err)
			}
			if err := p.checkWritable(written); err != nil {
				return err
			}
			return p.Begin(o)
		},
		Status: func() any { return p.Status() },
		Cancel: func(ctx context.Context) (bool, error) {
			if written == nil {
				return false, fmt.Errorf("%w: this broker is not the source of a read replica: set --admin to a broker of the source",
					cluster.ErrInvalidRequest)
			}
			resumed, err := written.Resume(ctx)
			if errors.Is(err, bucket.ErrPromoting) {
				err = fmt.Errorf("%w: %w", cluster.ErrInvalidRequest, err)
			}
			return resumed, err
		},
	}
}

// checkWritable fails if the cluster that an earlier promote made has been stopped or replaced.
func (p *Promotion) checkWritable(written *bucket.Bucket) error {
	s := p.Status()
	if s.State != PromotionDone || written == nil {
		return nil
	}
	switch {
	case written.Fenced():
		return fmt.Errorf("%w: nothing was done: this cluster was promoted %s, but a later promote or restore has fenced it; "+
			"to make it writable again, stop it, run 'tidewater replica failback', start 'tidewater replica', and promote that",
			cluster.ErrInvalidRequest, s.Report.When())
	case written.Stopped():
		return fmt.Errorf("%w: nothing was done: this cluster was promoted %s, but the promote of another replica has stopped its writes; "+
			"'tidewater cluster status' says how to go on", cluster.ErrInvalidRequest, s.Report.When())
	}
	return nil
}
