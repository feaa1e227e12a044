package main

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// settledAfter is how long a broker must run before its last crash no longer counts.
const settledAfter = 5 * time.Minute

// brokerPod is what a rollout needs to know about the pod of a broker.
type brokerPod struct {
	id  int
	uid types.UID // empty if the pod does not exist or is being deleted
	// outdated is set if the pod has an older template, and unproven if that is not the proven one.
	outdated, unproven bool
	// restarted is set if the broker has ended in this pod, and runs again for less than settledAfter.
	restarted bool
	// Each of these implies those before it. A started broker has reached its controller once. An
	// available one has been ready for so long that clients have found it.
	running, started, ready, available bool
}

func (p *reconciler) brokerPods() []brokerPod {
	all := make([]brokerPod, p.state.Brokers)
	for id := range all {
		b, pod := &all[id], p.pods[p.release.pod(id)]
		if b.id = id; pod == nil || pod.DeletionTimestamp != nil {
			continue
		}
		// The revision differs after a change by hand, such as `kubectl rollout restart`.
		sum := pod.Annotations[checksumAnnotation]
		edited := !p.onTrial() && sum == p.set.Spec.Template.Annotations[checksumAnnotation] && p.set.Status.ObservedGeneration == p.set.Generation &&
			pod.Labels[apps.StatefulSetRevisionLabel] != p.set.Status.UpdateRevision
		b.uid, b.outdated, b.unproven = pod.UID, sum != p.template.checksum() || edited, sum != p.state.Proven.checksum()
		for _, c := range pod.Status.ContainerStatuses {
			if c.Name == "broker" {
				b.running, b.started = c.State.Running != nil, c.Started != nil && *c.Started
				b.restarted = b.running && c.RestartCount > 0 && time.Since(c.State.Running.StartedAt.Time) < settledAfter
			}
		}
		for _, c := range pod.Status.Conditions {
			if c.Type == core.PodReady && c.Status == core.ConditionTrue {
				b.ready, b.available = true, time.Since(c.LastTransitionTime.Time) >= time.Duration(p.set.Spec.MinReadySeconds)*time.Second
			}
		}
	}
	return all
}

// isDown reports whether deleting a pod takes nothing from the cluster. Kubernetes and the cluster
// must agree, because each of them can miss a broker for a moment.
func isDown(pod brokerPod, v *view) bool {
	if v == nil {
		return !pod.started && !pod.ready
	}
	return !pod.ready && !v.isUp(pod.id)
}

// suspect returns a broker that does not come up with the newest template, unless another one shows
// that the template works. A broker that keeps running may only wait for a majority.
func suspect(pods []brokerPod) (id int, found bool) {
	if slices.ContainsFunc(pods, func(pod brokerPod) bool { return !pod.outdated && pod.ready }) {
		return 0, false
	}
	id = slices.IndexFunc(pods, func(pod brokerPod) bool { return !pod.outdated && (!pod.running || pod.restarted) })
	return id, id >= 0
}

// nextRestart returns the pod to replace next, or what the cluster waits for, or neither if all is
// done. maintained is the pod that the operator has put into maintenance. v may be nil.
func nextRestart(pods []brokerPod, v *view, maintained types.UID) (*brokerPod, error) {
	// The pod of a failed trial will not come back by itself, so it has nothing to lose.
	if id := slices.IndexFunc(pods, func(pod brokerPod) bool { return pod.outdated && pod.unproven && isDown(pod, v) }); id >= 0 {
		if _, found := suspect(pods); !found {
			return &pods[id], nil
		}
	}
	var next *brokerPod
	for i := range pods {
		pod := &pods[i]
		// A pod that is down comes first. Its new template may be the repair. But the pod may also
		// come back by itself, and a broken template would prevent that.
		if pod.outdated && isDown(*pod, v) {
			if id, found := suspect(pods); found {
				return nil, working("Waiting", "broker %d does not run with the new values, so broker %d keeps its old pod; "+
					"see the events and the log of the new pod", id, pod.id)
			}
			return pod, nil
		}
		// Then comes the pod in maintenance, then one that is not ready, then the last one.
		if pod.outdated && (next == nil || pod.uid == maintained || next.uid != maintained && next.ready) {
			next = pod
		}
	}
	if v == nil {
		return nil, working("Waiting", "no controller answers; see the condition Healthy, the events of the StatefulSet and of its pods, and their logs")
	}
	for _, b := range v.Brokers {
		if b.State != "active" && (next == nil || b.ID != next.id || b.State != "maintenance") {
			return nil, working("Waiting", "broker %d is in the state %s; no broker restarts until it is active. If this lasts, see "+
				"'tidewater cluster maintenance off' and 'tidewater cluster decommission --cancel'", b.ID, b.State)
		}
	}
	for _, pod := range pods {
		// The next pod need not be ready itself: its restart may be the repair.
		if (next == nil || pod.id != next.id) && (!pod.available || v.broker(pod.id) == nil) {
			return nil, working("Waiting", "broker %d is not ready; no broker restarts until it is", pod.id)
		}
	}
	return next, nil
}

// roll takes the next step of a rollout. It returns nil if all pods are up to date and ready.
func (p *reconciler) roll(ctx context.Context) error {
	if p.set.Status.ObservedGeneration != p.set.Generation {
		return working("Waiting", "Kubernetes has not seen the new StatefulSet yet")
	}
	pods := p.brokerPods()
	next, waiting := nextRestart(pods, p.view, p.state.Maintenance)
	switch t := p.state.Trial; {
	case t.Pod != "":
		return working("Restarting", "broker %d gets a new pod", t.Broker)
	case time.Since(t.Gone) < createAgainAfter:
		next, waiting = nil, blocked("BrokerFailed", "Kubernetes has created no pod with the new values, so broker %d has the old ones: "+
			"the events of the StatefulSet %s say what to change", t.Broker, p.set.Name)
	case p.onTrial():
		next, waiting = nextOnTrial(pods, p.view, next, waiting)
	}
	// Only its pod keeps a deleted claim. That deletion may be a mistake, which a rollout must not
	// complete for all brokers.
	for _, pod := range pods {
		if claim := p.claims[p.release.claim(pod.id)]; pod.uid != "" && claim != nil && claim.DeletionTimestamp != nil {
			next, waiting = nil, blocked("VolumeDeleted", "the claim %s is deleted, and its data goes with the pod of broker %d, so no broker "+
				"restarts: save that data, and then delete the pod yourself", claim.Name, pod.id)
		}
	}
	if next != nil && isDown(*next, p.view) {
		return p.replace(ctx, next, "is down")
	}
	if next != nil && p.state.Brokers > p.cluster.Spec.Brokers {
		next = nil // the view of this pass may not show the decommission that it has begun
	}
	if err := p.endMaintenance(ctx, pods, next); err != nil {
		return err
	}
	if next == nil {
		return waiting
	}
	return p.restart(ctx, next)
}

// endMaintenance ends the maintenance of a pod that is not the next one any more. A pod that was
// replaced has ended its maintenance with its startup probe.
func (p *reconciler) endMaintenance(ctx context.Context, pods []brokerPod, next *brokerPod) error {
	uid := p.state.Maintenance
	if uid == "" || p.view == nil || next != nil && next.uid == uid {
		return nil
	}
	if id := slices.IndexFunc(pods, func(pod brokerPod) bool { return pod.uid == uid }); id >= 0 {
		if err := p.admin.setMode(ctx, id, "maintenance", false); err != nil && !isNotFound(err) {
			return fmt.Errorf("end the maintenance of broker %d: %w", id, err)
		}
	}
	p.state.Maintenance = ""
	return p.stored.save(ctx, p.operator)
}

// restart replaces the pod of a running broker when it has accepted maintenance and leads nothing.
func (p *reconciler) restart(ctx context.Context, pod *brokerPod) error {
	first := p.state.Maintenance != pod.uid
	p.state.Maintenance = pod.uid
	if err := p.stored.save(ctx, p.operator); err != nil {
		return err
	}
	if err := p.admin.setMode(ctx, pod.id, "maintenance", true); err != nil {
		return blocked("MaintenanceRefused", "broker %d is not restarted: %v", pod.id, err)
	}
	var partitions []partition
	if err := p.admin.do(ctx, http.MethodGet, "/v1/partitions", nil, &partitions); err != nil {
		return err
	}
	led, few := 0, []string{}
	for _, x := range partitions {
		if len(x.Replicas)-max(len(x.Adding)-len(x.Removing), 0) < 3 {
			if slices.Contains(x.Replicas, pod.id) && p.cluster.Spec.ReadReplica == nil {
				few = append(few, fmt.Sprint(x.Topic, "-", x.Partition))
			}
		} else if x.Leader == pod.id {
			led++
		}
	}
	if first && len(few) > 0 {
		p.event(ctx, p.cluster, false, "FewReplicas", fmt.Sprintf("%d partitions have fewer than three replicas, "+
			"and are unavailable while broker %d restarts: %s", len(few), pod.id, strings.Join(few, ", ")))
	}
	// The pod goes in a later pass than the one that begins the maintenance. That pass has checked
	// the other brokers again.
	if first || led > 0 {
		return working("Restarting", "broker %d is in maintenance, and hands over its partitions", pod.id)
	}
	return p.replace(ctx, pod, "leads nothing")
}

func (p *reconciler) replace(ctx context.Context, pod *brokerPod, why string) error {
	if p.onTrial() && pod.outdated {
		if err := p.offer(ctx, pod); err != nil {
			return err
		}
	}
	if err := p.deleteExactly(ctx, p.pods[p.release.pod(pod.id)]); err != nil {
		return err
	}
	return working("Restarting", "broker %d %s, and gets a new pod", pod.id, why)
}
