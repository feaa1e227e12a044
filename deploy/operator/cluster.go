package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/controller/controllerutil"
)

// The pauses between two passes. The state of brokers cannot be watched, so the operator polls.
const (
	busyEvery = 3 * time.Second
	idleEvery = 15 * time.Second
)

// clusters is the controller of Cluster resources.
type clusters struct{ *operator }

// reconciler makes one pass over a cluster, with at most one step of each kind.
type reconciler struct {
	*operator
	cluster *Cluster
	release *release
	stored  *configMapValue[state]
	state   *state // the value of stored
	// template and settings are those of the resource's values. The StatefulSet may have older ones.
	template podTemplate
	settings *unstructured.Unstructured // a ConfigMap

	set    apps.StatefulSet // without a UID if there is none
	pods   map[string]*core.Pod
	claims map[string]*core.PersistentVolumeClaim
	// admin and view are nil if no controller answers. unanswered then says why.
	admin      *admin
	view       *view
	unanswered error
}

// Reconcile implements reconcile.Reconciler.
func (c clusters) Reconcile(ctx context.Context, request ctrl.Request) (ctrl.Result, error) {
	cluster := &Cluster{}
	if err := c.Get(ctx, request.NamespacedName, cluster); err != nil {
		return ctrl.Result{}, client.IgnoreNotFound(err)
	}
	p, next := &reconciler{operator: c.operator, cluster: cluster}, idleEvery
	if cluster.DeletionTimestamp != nil {
		return ctrl.Result{}, p.finalize(ctx)
	}
	err := p.observe(ctx)
	if p.admin != nil {
		defer p.admin.close()
	}
	// The claims belong to this Cluster only if their StatefulSet does.
	if deletes := cluster.Spec.Volumes.WhenDeleted == policyDelete; !deletes || controlledBy(&p.set, cluster.UID) {
		if err := setFinalizer(ctx, c.operator, cluster, deletes); err != nil {
			return ctrl.Result{}, err
		}
	}
	before := clone(cluster)
	if err == nil {
		err = p.act(ctx)
		cluster.Status.ClusterID, cluster.Status.Incarnation = p.state.ClusterID, p.state.Incarnation
		setCondition(ctx, c.operator, cluster, "Healthy", p.health())
	}
	if setCondition(ctx, c.operator, cluster, "Ready", err); err != nil {
		next = busyEvery
	}
	if err := saveStatus(ctx, c.operator, before, cluster); err != nil {
		return ctrl.Result{}, err
	}
	return ctrl.Result{RequeueAfter: next}, nil
}

// finalize deletes the claims of a deleted Cluster, if the resource still says so.
func (p *reconciler) finalize(ctx context.Context) error {
	if p.cluster.Spec.Volumes.WhenDeleted == policyDelete && controllerutil.ContainsFinalizer(p.cluster, finalizer) {
		if err := p.deleteClaims(ctx); err != nil {
			return err
		}
	}
	return setFinalizer(ctx, p.operator, p.cluster, false)
}

// deleteClaims deletes the claims with the Cluster's name, if they are its own. The finalizer does
// not prove that, because a manifest that was exported has it, too.
func (p *reconciler) deleteClaims(ctx context.Context) error {
	r, err := p.chart.release(&Cluster{ObjectMeta: p.cluster.ObjectMeta}) // the values may be invalid
	if err != nil {
		return err
	}
	var claims core.PersistentVolumeClaimList
	err = client.IgnoreNotFound(p.Get(ctx, client.ObjectKey{Name: r.name}, &p.set))
	if err = cmp.Or(err, p.List(ctx, &claims, p.selector())); err != nil {
		return err
	}
	if own := controlledBy(&p.set, p.cluster.UID) || p.set.UID == "" && p.cluster.Status.ClusterID != ""; !own {
		return nil
	}
	for i := range claims.Items {
		if err := p.deleteExactly(ctx, &claims.Items[i]); err != nil {
			return err
		}
	}
	return nil
}

// observe reads the cluster's objects, and asks its brokers.
func (p *reconciler) observe(ctx context.Context) (err error) {
	if p.release, err = p.chart.release(p.cluster); err != nil {
		return err
	}
	if err := p.getOwn(ctx, "StatefulSet", p.release.name, &p.set); err != nil {
		return err
	}
	if p.stored, err = load[state](ctx, p.operator, p.release.name+"-state"); err != nil {
		return err
	}
	if p.state = &p.stored.value; p.state.Volumes == nil {
		p.state.Volumes = map[int]types.UID{}
	}
	if err := cmp.Or(p.checkID(), p.checkAccess()); err != nil {
		return err
	}
	var pods core.PodList
	var claims core.PersistentVolumeClaimList
	if err := errors.Join(p.List(ctx, &pods, p.selector()), p.List(ctx, &claims)); err != nil {
		return err
	}
	p.pods, p.claims = map[string]*core.Pod{}, map[string]*core.PersistentVolumeClaim{}
	for i := range pods.Items {
		if pod := &pods.Items[i]; controlledBy(pod, p.set.UID) {
			p.pods[pod.Name] = pod
		}
	}
	for i := range claims.Items {
		p.claims[claims.Items[i].Name] = &claims.Items[i]
	}
	if p.state.Brokers == 0 {
		p.state.Brokers = max(p.cluster.Spec.Brokers, len(p.pods))
	}
	if p.admin, p.view, p.unanswered = p.connect(ctx, p.release, p.running()); p.view == nil {
		return nil
	}
	return p.remember()
}

// checkID refuses a spec.clusterID that contradicts the state or the rest of the resource.
func (p *reconciler) checkID() error {
	switch spec := &p.cluster.Spec; {
	case spec.ClusterID == "":
	case spec.ReadReplica != nil:
		return invalid("spec.clusterID: a read replica has no data of its own: remove it, or use spec.readReplica.clusterID")
	case spec.Restore != nil && spec.Restore.ClusterID != spec.ClusterID:
		return invalid("spec.clusterID: it differs from spec.restore.clusterID: correct one of them")
	case p.state.ClusterID != "" && p.state.ClusterID != spec.ClusterID:
		return invalid("spec.clusterID: this cluster has the id %s: correct it", p.state.ClusterID)
	}
	return nil
}

// checkAccess refuses values with which the operator and new pods could not reach the old pods.
func (p *reconciler) checkAccess() error {
	if p.set.UID == "" {
		p.state.Access = nil // all pods will be new
	}
	for _, key := range slices.Sorted(maps.Keys(p.state.Access)) {
		if old := p.state.Access[key]; old != p.release.access[key] {
			return invalid("spec.values.%s: the brokers run with %s, and this cannot change one pod at a time: undo the change. "+
				"To replace a certificate, change the content of its Secret; for the password, change both its keys admin-password and users", key, old)
		}
	}
	return nil
}

func controlledBy(o client.Object, uid types.UID) bool {
	owner := meta.GetControllerOf(o)
	return owner != nil && owner.UID == uid
}

func (p *reconciler) selector() client.MatchingLabels {
	return client.MatchingLabels{"app.kubernetes.io/name": "tidewater", instanceLabel: p.cluster.Name}
}

// getOwn reads an object if it exists, and fails if it does not belong to this Cluster.
func (p *reconciler) getOwn(ctx context.Context, kind, name string, into client.Object) error {
	if err := p.Get(ctx, client.ObjectKey{Name: name}, into); err != nil {
		return client.IgnoreNotFound(err)
	}
	switch labels := into.GetLabels(); {
	case controlledBy(into, p.cluster.UID):
		return nil
	case meta.GetControllerOf(into) == nil && labels[managedByLabel] == operatorName && labels[instanceLabel] == p.cluster.Name:
		// To give an object an owner, the operator would need the right to delete it.
		return blocked("Orphans", "an earlier Cluster of this name has left the %s %s. Delete all such objects at once; pods and volumes stay: "+
			"kubectl delete statefulsets,services,configmaps,serviceaccounts,poddisruptionbudgets,networkpolicies,jobs --cascade=orphan -l %s=%s,%s=%s "+
			"(with cert-manager, also certificates and issuers)", kind, name, managedByLabel, operatorName, instanceLabel, p.cluster.Name)
	}
	return blocked("NameInUse", "the %s %s does not belong to this Cluster: give the Cluster another name", kind, name)
}

// running returns the brokers that may answer, the ready ones first.
func (p *reconciler) running() []int {
	var ready, others []int
	for _, pod := range p.brokerPods() {
		if pod.ready {
			ready = append(ready, pod.id)
		} else if pod.running {
			others = append(others, pod.id)
		}
	}
	return append(ready, others...)
}

// remember notes which cluster runs, and on which volumes.
func (p *reconciler) remember() error {
	if id := p.state.ClusterID; id != "" && id != p.view.Cluster {
		return blocked("OtherCluster", "the brokers belong to cluster %s, not %s: delete the ConfigMap %s to accept that",
			p.view.Cluster, id, p.stored.object.Name)
	}
	if id := p.cluster.Spec.ClusterID; id != "" && id != p.view.Cluster {
		return invalid("spec.clusterID: the brokers belong to cluster %s: correct it", p.view.Cluster)
	}
	p.state.ClusterID, p.state.Incarnation, p.state.Access = p.view.Cluster, p.view.Incarnation, p.release.access
	for _, b := range p.view.Brokers {
		if !strings.HasPrefix(b.RPC, p.release.host(b.ID)+":") {
			continue // it runs somewhere else
		}
		// A registered broker always has a pod, whatever has lowered the number.
		p.state.Brokers = max(p.state.Brokers, b.ID+1)
		if claim := p.claims[p.release.claim(b.ID)]; claim != nil && b.Up {
			p.state.Volumes[b.ID] = claim.UID
		}
	}
	return nil
}

// act takes the next steps. It returns nil if the cluster is as its resource says.
func (p *reconciler) act(ctx context.Context) error {
	// Wrong values must be found before any step.
	if _, err := p.render(); err != nil {
		return err
	}
	p.followTrial(time.Now())
	inBucket := p.clustersInBucket()
	if inBucket != "" {
		p.state.Unfounded = true // a restore deletes the pods that say so
		if err := p.stored.save(ctx, p.operator); err != nil {
			return err
		}
	} else if slices.ContainsFunc(p.brokerPods(), func(pod brokerPod) bool { return pod.started }) {
		p.state.Unfounded = false
	}
	if err := p.restore(ctx); err != nil {
		return err
	}
	if id := p.cluster.Spec.ClusterID; id != "" && p.state.ClusterID == "" && !p.hasClaims() {
		return blocked("VolumesLost", "cluster %s has no volumes here, so no broker starts. To restore it from its bucket, set spec.restore "+
			"to {clusterID: %[1]q, incarnation: N}; N is 1 if it was never restored. To begin an empty cluster instead, remove spec.clusterID, "+
			"and choose another prefix in spec.values.bucket", id)
	}
	// If the values are refused, the number of brokers that came with them must not change either.
	if p.state.Brokers != p.cluster.Spec.Brokers {
		if _, _, err := p.plan(ctx, p.state.Brokers); err != nil {
			return err
		}
	}
	resizing := p.resize(ctx)
	if err := p.stored.save(ctx, p.operator); err != nil {
		return err
	}
	if err := p.apply(ctx, p.state.Brokers); err != nil {
		return err
	}
	rolling := p.roll(ctx)
	if err := p.lostVolumes(inBucket); err != nil {
		return err
	}
	if why := (*conditionReason)(nil); errors.As(rolling, &why) && why.reason == "Waiting" {
		rolling = cmp.Or(p.brokerFailure(ctx), rolling)
	}
	return cmp.Or(resizing, rolling, p.restoreRefused())
}

// lostVolumes says what to do if the brokers wait on empty volumes. inBucket is clustersInBucket.
func (p *reconciler) lostVolumes(inBucket string) error {
	switch {
	case inBucket != "":
		return blocked("VolumesLost", "the volumes are empty, and the bucket has %s, so the brokers found no new one. To restore it, set "+
			"spec.restore to {clusterID: ID, incarnation: N} with these values. To begin an empty cluster instead, choose another prefix "+
			"in spec.values.bucket", inBucket)
	case !p.volumesLost():
		return nil
	case p.cluster.Spec.ReadReplica != nil:
		return blocked("VolumesLost", "all volumes of this read replica are gone, and the brokers wait. To begin again, "+
			"delete the ConfigMap %s, wait until this message is gone, and delete the pods", p.stored.object.Name)
	}
	return blocked("VolumesLost", "all volumes of cluster %s are gone, and the brokers wait. To restore it from its bucket, set "+
		"spec.restore to {clusterID: %q, incarnation: %d}. To begin an empty cluster instead, remove spec.clusterID and spec.restore, "+
		"delete the ConfigMap %s, and then choose another prefix in spec.values.bucket",
		p.state.ClusterID, p.state.ClusterID, p.state.Incarnation, p.stored.object.Name)
}

func (p *reconciler) hasClaims() bool {
	for broker := range p.state.Brokers {
		if p.claims[p.release.claim(broker)] != nil {
			return true
		}
	}
	return false
}

// used reports whether the claim of a broker is the one on which that broker has run.
func (p *reconciler) used(broker int) bool {
	claim := p.claims[p.release.claim(broker)]
	return claim != nil && claim.UID == p.state.Volumes[broker]
}

// volumesLost reports whether the cluster has existed, and none of its brokers' claims is left.
func (p *reconciler) volumesLost() bool {
	for broker := range p.state.Brokers {
		if p.used(broker) {
			return false
		}
	}
	return p.state.ClusterID != ""
}

// health returns what `tidewater cluster status` would list as problems.
func (p *reconciler) health() error {
	v := p.view
	if v == nil && p.state.ClusterID == "" {
		return working("NoController", "the cluster has not started yet: %v", p.unanswered)
	} else if v == nil {
		return blocked("NoController", "%v", p.unanswered)
	}
	var all []string
	if v.Lost > 0 {
		all = append(all, fmt.Sprintf("%d partitions have lost their majority", v.Lost))
	}
	for _, b := range v.Brokers {
		if !b.Up {
			all = append(all, fmt.Sprintf("broker %d is offline", b.ID))
		}
	}
	if v.UnderReplicated > 0 {
		all = append(all, fmt.Sprintf("%d partitions are under-replicated", v.UnderReplicated))
	}
	for _, problem := range v.Problems {
		all = append(all, fmt.Sprintf("broker %d: %s. Remedy: %s", problem.Broker, problem.Cause, problem.Remedy))
	}
	if len(all) == 0 {
		return nil
	}
	return blocked("Problems", "%s", strings.Join(slices.Compact(all), "; "))
}
