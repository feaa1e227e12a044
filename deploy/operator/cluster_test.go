package main

import (
	"errors"
	"strings"
	"testing"

	apps "k8s.io/api/apps/v1"
	batch "k8s.io/api/batch/v1"
	core "k8s.io/api/core/v1"
	policy "k8s.io/api/policy/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/managedfields"
	"k8s.io/client-go/applyconfigurations"
	builtin "k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/tools/events"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/client/fake"
	"sigs.k8s.io/yaml"
)

const someID = "s7-fvRx5Q3-Br8KBjsVQjA"

// newOperator returns an operator whose API server is in memory, and has these objects.
func newOperator(t *testing.T, objects ...client.Object) *operator {
	scheme := runtime.NewScheme()
	addKinds(scheme)
	chart, err := loadChart(chartDir)
	check(t, errors.Join(err, builtin.AddToScheme(scheme)))
	// The fake gives a NetworkPolicy a status, which its schema lacks. So only these have a schema.
	typed := runtime.NewScheme()
	check(t, errors.Join(core.AddToScheme(typed), apps.AddToScheme(typed), batch.AddToScheme(typed), policy.AddToScheme(typed)))
	api := fake.NewClientBuilder().WithScheme(scheme).WithObjects(objects...).WithStatusSubresource(&Cluster{}, &Topic{}).
		WithTypeConverters(applyconfigurations.NewTypeConverter(typed), managedfields.NewDeducedTypeConverter()).Build()
	return &operator{Client: api, events: &events.FakeRecorder{}, chart: chart}
}

// newReconciler returns a reconciler for a Cluster without any objects. spec has the members of a
// YAML map.
func newReconciler(t *testing.T, spec, values string) *reconciler {
	p := &reconciler{cluster: &Cluster{ObjectMeta: meta.ObjectMeta{Name: "main", UID: "1"}}, state: &state{Brokers: 3}}
	check(t, yaml.Unmarshal([]byte("{values: {image: {repository: r}, bucket: b, "+values+"}, brokers: 3, "+spec+"}"), &p.cluster.Spec))
	p.operator = newOperator(t, p.cluster)
	var err error
	p.release, err = p.chart.release(p.cluster)
	check(t, err)
	return p
}

func (p *reconciler) reconcile(t *testing.T) {
	_, err := clusters{p.operator}.Reconcile(t.Context(), ctrl.Request{NamespacedName: client.ObjectKeyFromObject(p.cluster)})
	check(t, errors.Join(err, client.IgnoreNotFound(p.Get(t.Context(), client.ObjectKeyFromObject(p.cluster), p.cluster))))
}

// adapted returns the settings and the StatefulSet as the operator would write them.
func (p *reconciler) adapted(t *testing.T) (settings core.ConfigMap, set apps.StatefulSet) {
	objects, err := p.render()
	check(t, err)
	for _, o := range objects {
		check(t, p.adapt(o, 3))
		if into := map[string]any{"ConfigMap": &settings, "StatefulSet": &set}[o.GetKind()]; into != nil {
			check(t, runtime.DefaultUnstructuredConverter.FromUnstructured(o.Object, into))
		}
	}
	return settings, set
}

// New settings get a ConfigMap of their own, and the old one stays while a pod has it.
func TestOldPodsKeepTheirSettings(t *testing.T) {
	p := newReconciler(t, "", "")
	old, set := p.adapted(t)
	next, _ := newReconciler(t, "", "settings: {no-such-setting: 1}").adapted(t)
	if mounted := set.Spec.Template.Spec.Volumes[0].ConfigMap.Name; mounted != old.Name || old.Name == next.Name {
		t.Fatalf("the pods mount %s; the settings are in %s, and then in %s", mounted, old.Name, next.Name)
	}
	check(t, p.Create(t.Context(), &old))
	for _, p.pods = range []map[string]*core.Pod{{"0": {Spec: set.Spec.Template.Spec}}, nil} {
		check(t, p.deleteOld(t.Context(), "ConfigMap", &core.ConfigMapList{}, nil))
		if err := p.Get(t.Context(), client.ObjectKeyFromObject(&old), &old); (err == nil) != (p.pods != nil) {
			t.Errorf("with %d pods: %v", len(p.pods), err)
		}
	}
}

func TestClusterWithAnIDFoundsNoOther(t *testing.T) {
	p := newReconciler(t, "clusterID: "+someID, "")
	p.reconcile(t)
	var sets apps.StatefulSetList
	check(t, p.List(t.Context(), &sets))
	if c := p.cluster.Status.Conditions; len(sets.Items) > 0 || c[len(c)-1].Reason != "VolumesLost" {
		t.Errorf("%d StatefulSets, and %+v", len(sets.Items), c)
	}
	// Claims may exist, and be empty.
	if settings, _ := p.adapted(t); !strings.Contains(settings.Data["tidewater.yaml"], "join-only: true") {
		t.Error("the brokers may found a cluster")
	}
}

// The claims go only with a Cluster that owns them, and that says Delete when it is deleted.
func TestVolumesGoOnlyOnRequest(t *testing.T) {
	for _, c := range []struct {
		owned bool
		last  Policy
		left  int
	}{{true, policyDelete, 0}, {true, "Retain", 1}, {false, policyDelete, 1}} {
		p, ctx := newReconciler(t, "volumes: {whenDeleted: Delete}", "tls: {existingSecret: tls}"), t.Context()
		_, set := p.adapted(t)
		if set.Spec.PersistentVolumeClaimRetentionPolicy.WhenDeleted != apps.RetainPersistentVolumeClaimRetentionPolicyType {
			t.Error("the claims go with the StatefulSet")
		}
		if !c.owned {
			// Helm has made the StatefulSet, and the manifest of the Cluster has the finalizer.
			set.OwnerReferences, set.Labels[managedByLabel] = nil, "Helm"
			check(t, setFinalizer(ctx, p.operator, p.cluster, true))
		}
		check(t, p.Create(ctx, &set))
		check(t, p.Create(ctx, &core.PersistentVolumeClaim{ObjectMeta: meta.ObjectMeta{Name: p.release.claim(0), Labels: p.selector()}}))
		p.reconcile(t)
		p.cluster.Spec.Volumes.WhenDeleted = c.last
		check(t, errors.Join(p.Update(ctx, p.cluster), p.Delete(ctx, p.cluster)))
		p.reconcile(t)
		var claims core.PersistentVolumeClaimList
		var all List[ClusterSpec]
		check(t, errors.Join(p.List(ctx, &claims), p.List(ctx, &all)))
		if len(claims.Items) != c.left || len(all.Items) > 0 {
			t.Errorf("%+v: %d claims and %d Clusters are left", c, len(claims.Items), len(all.Items))
		}
	}
}

func TestAccessOfRunningBrokersCannotChange(t *testing.T) {
	old := newReconciler(t, "", "").release.access
	for values, refused := range map[string]bool{
		"tls: {existingSecret: new}": true, "auth: {existingSecret: new}": true, "auth: {enabled: false}": true,
		"tls: {issuerRef: {name: other}}":              true,
		"auth: {existingSecret: main-tidewater-admin}": false, "settings: {memory: 1GiB}": false,
	} {
		p := newReconciler(t, "", values)
		p.state.Access, p.set.UID = old, "2"
		if err := p.checkAccess(); (err != nil) != refused {
			t.Errorf("%s: %v", values, err)
		}
		p.set.UID = ""
		check(t, p.checkAccess())
	}
}

func TestForeignObjectsAreRefused(t *testing.T) {
	r := newReconciler(t, "", "").release
	objects, err := decodeObjects(`{kind: Job, metadata: {name: main-tidewater}}
---
{kind: Secret, metadata: {name: main-tidewater-admin}, type: kubernetes.io/service-account-token}
---
{kind: StatefulSet, metadata: {name: main-tidewater}, spec: {template: {spec: {serviceAccountName: tidewater-operator}}}}
---
{kind: ConfigMap, metadata: {name: main-tidewater-state}}
---
{kind: Service, metadata: {name: other}}`)
	check(t, err)
	for _, o := range objects {
		if r.expects(o) {
			t.Errorf("%v is accepted", o)
		}
	}
}
