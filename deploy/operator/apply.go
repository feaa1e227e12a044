package main

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	kinds "k8s.io/apimachinery/pkg/api/meta"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// apply makes the cluster's objects match the chart, with that many pods. It updates p.set. A
// refused change writes nothing.
func (p *reconciler) apply(ctx context.Context, pods int) error {
	objects, changed, err := p.plan(ctx, pods)
	if err != nil {
		return err
	}
	for _, o := range changed {
		if o.GetKind() == "Secret" {
			err = p.Create(ctx, o)
		} else if err = p.applyObject(ctx, o); err == nil && o.GetKind() == "StatefulSet" {
			p.set = apps.StatefulSet{}
			err = runtime.DefaultUnstructuredConverter.FromUnstructured(o.Object, &p.set)
		}
		if err != nil {
			return fmt.Errorf("write the %s %s: %w", o.GetKind(), o.GetName(), err)
		}
	}
	// Until Kubernetes has seen the StatefulSet, it may still create a pod with the old settings.
	if p.set.Status.ObservedGeneration == p.set.Generation {
		err = p.deleteOld(ctx, "ConfigMap", &core.ConfigMapList{}, objects)
	}
	return errors.Join(err, p.deleteOld(ctx, "Service", &core.ServiceList{}, objects))
}

// plan returns the cluster's objects with that many pods, and those that have to be written. It
// fails if any of them would be refused.
func (p *reconciler) plan(ctx context.Context, pods int) (objects, changed []*unstructured.Unstructured, err error) {
	if objects, err = p.render(); err != nil {
		return nil, nil, err
	}
	if old := p.state.ProvenSettings; p.holdsBack() && old != nil && old.GetName() != p.settings.GetName() {
		objects = append([]*unstructured.Unstructured{old.DeepCopy()}, objects...)
	}
	for _, o := range objects {
		if err := p.adapt(o, pods); err != nil {
			return nil, nil, err
		}
		if o.GetKind() == "StatefulSet" && p.holdsBack() {
			// Kubernetes must still accept the new template.
			if _, err := p.check(ctx, o.DeepCopy()); err != nil {
				return nil, nil, err
			}
			o.Object["spec"].(map[string]any)["template"] = map[string]any(*clone(&p.state.Proven))
		}
		if write, err := p.check(ctx, o); err != nil {
			return nil, nil, err
		} else if write {
			changed = append(changed, o)
		}
	}
	return objects, changed, nil
}

// render returns the chart's objects, and sets p.template and p.settings. Each pod has the
// checksum of its template, because the StatefulSet's revisions do not say which one is wanted.
func (p *reconciler) render() ([]*unstructured.Unstructured, error) {
	objects, err := p.release.render(p.state.Brokers)
	for _, o := range objects {
		switch o.GetKind() {
		case "ConfigMap":
			p.settings = o.DeepCopy()
		case "StatefulSet":
			p.template = o.Object["spec"].(map[string]any)["template"].(map[string]any)
			err = unstructured.SetNestedField(p.template, checksum(p.template), "metadata", "annotations", checksumAnnotation)
		}
	}
	return objects, err
}

// adapt makes the changes in which the operator's objects differ from Helm's.
func (p *reconciler) adapt(o *unstructured.Unstructured, pods int) error {
	o.SetNamespace(p.cluster.Namespace)
	if o.GetKind() != "Secret" { // the passwords stay with the volumes
		o.SetOwnerReferences([]meta.OwnerReference{p.ownerReference()})
	}
	switch {
	case o.GetKind() == "ConfigMap" && cmp.Or(p.state.ClusterID, p.cluster.Spec.ClusterID) != "":
		// The brokers enforce this, so it holds while the operator is gone. It is added after the
		// checksum of the settings, and so restarts no broker.
		settings, _, err := unstructured.NestedString(o.Object, "data", "tidewater.yaml")
		return errors.Join(err, unstructured.SetNestedField(o.Object, settings+"\njoin-only: true\n", "data", "tidewater.yaml"))
	case o.GetKind() == "StatefulSet":
		// The claims always outlive the StatefulSet. Only the Cluster's finalizer deletes them all.
		return errors.Join(
			unstructured.SetNestedField(o.Object, int64(pods), "spec", "replicas"),
			unstructured.SetNestedField(o.Object, "OnDelete", "spec", "updateStrategy", "type"),
			unstructured.SetNestedStringMap(o.Object, map[string]string{"whenDeleted": "Retain", "whenScaled": "Retain"},
				"spec", "persistentVolumeClaimRetentionPolicy"))
	}
	return nil
}

func (p *reconciler) ownerReference() meta.OwnerReference {
	return meta.OwnerReference{APIVersion: groupVersion.String(), Kind: "Cluster", Name: p.cluster.Name, UID: p.cluster.UID, Controller: new(true)}
}

// check reports whether an object has to be written, or returns why it must not or cannot be.
func (p *reconciler) check(ctx context.Context, o *unstructured.Unstructured) (write bool, err error) {
	old := &unstructured.Unstructured{}
	old.SetGroupVersionKind(o.GroupVersionKind())
	if o.GetKind() == "Secret" { // never replaced, because each rendering has new passwords
		err := p.Get(ctx, client.ObjectKeyFromObject(o), old)
		return apierrors.IsNotFound(err), client.IgnoreNotFound(err)
	}
	sum := checksum(o.Object)
	if err := unstructured.SetNestedField(o.Object, sum, "metadata", "annotations", checksumAnnotation); err != nil {
		return false, invalid("spec.values: the annotations of the %s %s: %v", o.GetKind(), o.GetName(), err)
	}
	err = p.getOwn(ctx, o.GetKind(), o.GetName(), old)
	edited := slices.ContainsFunc(old.GetManagedFields(), func(f meta.ManagedFieldsEntry) bool {
		return f.Manager != operatorName && f.Subresource != "status"
	})
	write = edited || old.GetAnnotations()[checksumAnnotation] != sum
	if err == nil && write && o.GetKind() == "StatefulSet" {
		err = p.applyObject(ctx, o.DeepCopy(), client.DryRunAll)
	}
	switch {
	case kinds.IsNoMatchError(err):
		return false, invalid("Kubernetes has no kind %s: install cert-manager, or set spec.values.tls.existingSecret", o.GetKind())
	case apierrors.IsInvalid(err):
		return false, invalid("spec.values: Kubernetes refuses them; note that storage cannot change: %v", err)
	}
	return write, err
}

// checksumAnnotation has the checksum of what the operator has last written to an object.
const checksumAnnotation = "tidewater.dev/checksum"

func checksum(object any) string {
	text, _ := json.Marshal(object) // it was JSON a moment ago
	return fmt.Sprintf("%x", sha256.Sum256(text))
}

func (p *reconciler) applyObject(ctx context.Context, o *unstructured.Unstructured, options ...client.ApplyOption) error {
	return p.Apply(ctx, client.ApplyConfigurationFromUnstructured(o), append(options, client.FieldOwner(operatorName), client.ForceOwnership)...)
}

// deleteOld deletes the cluster's objects of one kind that no template and no pod needs: the
// external addresses of brokers that are gone, and old settings.
func (p *reconciler) deleteOld(ctx context.Context, kind string, list client.ObjectList, wanted []*unstructured.Unstructured) error {
	needed := map[string]bool{}
	for _, o := range wanted {
		needed[o.GetKind()+"/"+o.GetName()] = true
	}
	specs := []core.PodSpec{p.state.Proven.typed().Spec}
	for _, pod := range p.pods {
		specs = append(specs, pod.Spec)
	}
	for _, spec := range specs {
		for _, volume := range spec.Volumes {
			if volume.ConfigMap != nil {
				needed["ConfigMap/"+volume.ConfigMap.Name] = true
			}
		}
	}
	if err := p.List(ctx, list, p.selector()); err != nil {
		return err
	}
	return kinds.EachListItem(list, func(item runtime.Object) error {
		if o := item.(client.Object); !needed[kind+"/"+o.GetName()] && controlledBy(o, p.cluster.UID) && o.GetDeletionTimestamp() == nil {
			return p.deleteExactly(ctx, o)
		}
		return nil
	})
}

// deleteExactly deletes the object that was read, and not a newer one with its name.
func (p *reconciler) deleteExactly(ctx context.Context, o client.Object) error {
	return client.IgnoreNotFound(p.Delete(ctx, o, client.Preconditions{UID: new(o.GetUID())}, client.PropagationPolicy(meta.DeletePropagationBackground)))
}
