package main

import (
	"context"
	"encoding/json"
	"fmt"

	core "k8s.io/api/core/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// state is what the operator knows about a cluster's volumes and about its own unfinished steps.
// Like the volumes, it outlives the Cluster resource.
type state struct {
	// ClusterID is set once the cluster exists. From then on, no broker may found one.
	ClusterID   string `json:"clusterID,omitempty"`
	Incarnation int64  `json:"incarnation,omitempty"`
	// Brokers is the number of pods. It follows spec.brokers when that is safe.
	Brokers int `json:"brokers,omitempty"`
	// Volumes has the claim on which each broker was last seen, by the broker's id.
	Volumes map[int]types.UID `json:"volumes,omitempty"`
	// Access has the values with which the brokers have last answered (release.access).
	Access map[string]string `json:"access,omitempty"`
	// Unfounded is set if the brokers have refused to found a cluster. So their volumes have none.
	Unfounded bool `json:"unfounded,omitempty"`
	// Proven is the newest template with which a broker has worked, and Trial that of a newer one.
	Proven podTemplate   `json:"proven,omitempty"`
	Trial  canaryRollout `json:"trial,omitzero"`
	// ProvenSettings is the ConfigMap that Proven mounts, if that is known.
	ProvenSettings *unstructured.Unstructured `json:"provenSettings,omitempty"`
	// Restored is the key of the last restore that has run.
	Restored string `json:"restored,omitempty"`
	// Maintenance is the pod that the operator has put into maintenance, and Draining the broker that
	// it decommissions. Broker 0 is never decommissioned.
	Maintenance types.UID `json:"maintenance,omitempty"`
	Draining    int       `json:"draining,omitempty"`
}

// configMapValue is a value in a ConfigMap that has no owner.
type configMapValue[T any] struct {
	value  T
	object core.ConfigMap
}

const (
	storedKey      = "tidewater-operator.json"
	managedByLabel = "app.kubernetes.io/managed-by"
	instanceLabel  = "app.kubernetes.io/instance"
)

func load[T any](ctx context.Context, o *operator, name string) (*configMapValue[T], error) {
	s := &configMapValue[T]{}
	if err := o.Get(ctx, client.ObjectKey{Name: name}, &s.object); err != nil {
		s.object.ObjectMeta = meta.ObjectMeta{Name: name, Labels: map[string]string{managedByLabel: operatorName}}
		return s, client.IgnoreNotFound(err)
	}
	if err := json.Unmarshal([]byte(s.object.Data[storedKey]), &s.value); err != nil {
		return nil, blocked("NameInUse", "the ConfigMap %s is not the operator's: give the Cluster another name", name)
	}
	return s, nil
}

// save writes the value if it has changed. It fails if somebody else has written since load.
func (s *configMapValue[T]) save(ctx context.Context, o *operator) error {
	text, err := json.Marshal(s.value)
	if err != nil || string(text) == s.object.Data[storedKey] {
		return err
	}
	next := s.object.DeepCopy()
	if next.Data = map[string]string{storedKey: string(text)}; next.UID == "" {
		err = o.Create(ctx, next)
	} else {
		err = o.Update(ctx, next)
	}
	if err != nil {
		return fmt.Errorf("write the ConfigMap %s: %w", next.Name, err)
	}
	s.object = *next
	return nil
}
