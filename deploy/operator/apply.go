package main

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	core "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	kinds "k8s.io/apimachinery/pkg/api/meta"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// apply makes the cluster's objects match the chart, with that many pods. It updates p.set.
func (p *pass) apply(ctx context.Context, pods int) error {
	objects, err := p.release.render(p.state.Brokers)
	if err != nil {
		return err
	}
	if err := p.nameSettings(objects); err != nil {
		return err
	}
	// First check everything, so that a refused change writes nothing.
	var changed []*unstructured.Unstructured
	for _, o := range objects {
		if err := p.adapt(o, pods); err != nil {
			return err
		}
		if write, err := p.check(ctx, o); err != nil {
			return err
		} else if write {
			changed = append(changed, o)
		}
	}
	for _, o := range changed {
		if o.GetKind() == "Secret" {
			err = p.Create(ctx, o)
		} else if err = p.applyObject(ctx, o); err == nil && o.GetKind() == "StatefulSet" {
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

// nameSettings puts the checksum of the settings into the name of their ConfigMap. So a broker
// that restarts in an old pod reads its old settings.
func (p *pass) nameSettings(objects []*unstructured.Unstructured) error {
	find := func(kind string) *unstructured.Unstructured {
		return objects[slices.IndexFunc(objects, func(o *unstructured.Unstructured) bool { return o.GetKind() == kind })]
	}
	settings, set, path := find("ConfigMap"), find("StatefulSet"), []string{"spec", "template", "spec", "volumes"}
	settings.SetName(p.release.name + "-" + checksum(settings.Object["data"])[:10])
	volumes, _, err := unstructured.NestedSlice(set.Object, path...)
	for _, volume := range volumes {
		if v, _ := volume.(map[string]any); v["name"] == "config" {
			v["configMap"] = map[string]any{"name": settings.GetName()}
		}
	}
	return errors.Join(err, unstructured.SetNestedSlice(set.Object, volumes, path...))
}

// adapt makes the changes in which the operator's objects differ from Helm's.
func (p *pass) adapt(o *unstructured.Unstructured, pods int) error {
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

func (p *pass) ownerReference() meta.OwnerReference {
	return meta.OwnerReference{APIVersion: groupVersion.String(), Kind: "Cluster", Name: p.cluster.Name, UID: p.cluster.UID, Controller: new(true)}
}

// check reports whether an object has to be written, or returns why it must not or cannot be.
func (p *pass) check(ctx context.Context, o *unstructured.Unstructured) (write bool, err error) {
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

func (p *pass) applyObject(ctx context.Context, o *unstructured.Unstructured, options ...client.ApplyOption) error {
	return p.Apply(ctx, client.ApplyConfigurationFromUnstructured(o), append(options, client.FieldOwner(operatorName), client.ForceOwnership)...)
}

// deleteOld deletes the cluster's objects of one kind that neither the chart nor a pod needs: the
// external addresses of brokers that are gone, and old settings.
func (p *pass) deleteOld(ctx context.Context, kind string, list client.ObjectList, wanted []*unstructured.Unstructured) error {
	needed := map[string]bool{}
	for _, o := range wanted {
		needed[o.GetKind()+"/"+o.GetName()] = true
	}
	for _, pod := range p.pods {
		for _, volume := range pod.Spec.Volumes {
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
func (p *pass) deleteExactly(ctx context.Context, o client.Object) error {
	return client.IgnoreNotFound(p.Delete(ctx, o, client.Preconditions{UID: new(o.GetUID())}, client.PropagationPolicy(meta.DeletePropagationBackground)))
}
