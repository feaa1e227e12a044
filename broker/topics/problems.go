package topics

import (
	"fmt"

	"tidewater/internal/observe/problem"
)

// Problems names the tiered topics of a cluster without a bucket. The controller's leader reports
// them, because all brokers would report the same.
func (f *Follower) Problems() (found []problem.Problem) {
	c := f.cfg.Controller
	if f.cfg.Bucket != nil || f.cfg.ReadOnly || !c.Leadership().Leading {
		return nil
	}
	for _, t := range c.View().Topics() {
		if c.Settings(t).Tiered {
			found = append(found, problem.Problem{
				Cause: fmt.Sprintf("topic %s is tiered, but this broker has no bucket: its records are on the brokers' disks only", t.Name),
				Remedy: fmt.Sprintf("give all brokers the setting bucket, or run 'tidewater topic alter %s --set remote.storage.enable=false "+
					"--set remote.log.delete.on.disable=true --set tidewater.iceberg.mode=disabled'", t.Name),
			})
		}
	}
	return found
}
