package cluster

import "fmt"

// checkCount returns an error if the cluster may not store n of something.
func (p planner) checkCount(n, most int, what string) error {
	if most = int(p.by.most(int64(most))); n > most {
		return fmt.Errorf("%w: %d %s, at most %d are kept%s", ErrPolicy, n, what, most, p.by.reserveText())
	}
	return nil
}
