package main

import (
	"context"
	"fmt"
	"net/http"
)

// brokersMin is the number of seeds.
const brokersMin = 3

// resize moves state.Brokers towards spec.brokers. It returns nil if they are equal, or if the
// brokers do not answer: then it is not known which of them the cluster needs.
func (p *reconciler) resize(ctx context.Context) error {
	s, want := p.state, p.cluster.Spec.Brokers
	if p.view == nil {
		return nil
	}
	if s.Draining != 0 && s.Draining < want { // the user has raised the number again
		if err := p.admin.setMode(ctx, s.Draining, "draining", false); err != nil && !isNotFound(err) {
			return fmt.Errorf("cancel the decommission of broker %d: %w", s.Draining, err)
		}
		s.Draining = 0
	}
	// A pod goes only when its broker does not belong to the cluster.
	for s.Brokers > brokersMin && p.view.broker(s.Brokers-1) == nil && (s.Brokers > want || p.used(s.Brokers-1)) {
		s.Brokers, s.Draining = s.Brokers-1, 0
	}
	if err := p.deleteOldVolumes(ctx); err != nil {
		return err
	}
	if s.Brokers > want {
		return p.decommission(ctx, s.Brokers-1)
	}
	for ; s.Brokers < want; s.Brokers++ {
		if p.used(s.Brokers) {
			return blocked("OldVolume", "broker %d was decommissioned, and cannot start on its old volume: delete the claim %s, "+
				"or set spec.volumes.whenDecommissioned to Delete", s.Brokers, p.release.claim(s.Brokers))
		}
	}
	return nil
}

// decommission takes the next step of removing a broker from the cluster.
func (p *reconciler) decommission(ctx context.Context, id int) error {
	b := p.view.broker(id)
	p.state.Draining = id
	if err := p.stored.save(ctx, p.operator); err != nil {
		return err
	}
	if err := p.admin.setMode(ctx, id, "draining", true); err != nil {
		return blocked("DecommissionRefused", "broker %d stays: %v", id, err)
	}
	if b.Replicas > 0 {
		return working("Shrinking", "broker %d has %d replicas left to move", id, b.Replicas)
	}
	// The controller refuses this if the broker has got a replica meanwhile.
	if err := p.admin.do(ctx, http.MethodDelete, fmt.Sprint("/v1/brokers/", id), nil, nil); err != nil && !isNotFound(err) {
		return fmt.Errorf("unregister broker %d: %w", id, err)
	}
	return working("Shrinking", "broker %d has left the cluster", id)
}

// deleteOldVolumes deletes the claims of decommissioned brokers, if the user has asked for that.
func (p *reconciler) deleteOldVolumes(ctx context.Context) error {
	for id := range p.state.Volumes {
		if p.cluster.Spec.Volumes.WhenDecommissioned != policyDelete || id < p.state.Brokers || !p.used(id) || p.view.broker(id) != nil {
			continue
		}
		if claim := p.claims[p.release.claim(id)]; claim.DeletionTimestamp == nil {
			if err := p.deleteExactly(ctx, claim); err != nil {
				return err
			}
			p.event(ctx, p.cluster, true, "VolumeDeleted", "deleted the claim "+claim.Name)
		}
	}
	return nil
}
