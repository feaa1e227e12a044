package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	core "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

const (
	// createWithin is how long Kubernetes may take to create the pod of a trial. If it does not, the
	// broker gets its old template back, and the next attempt waits for createAgainAfter.
	createWithin     = 30 * time.Second
	createAgainAfter = 10 * time.Minute
	// skipTrialAnnotation names a generation of a Cluster whose values need no trial.
	skipTrialAnnotation = "tidewater.dev/skip-trial"
)

// podTemplate is the template of a StatefulSet, as the operator writes it.
type podTemplate map[string]any

func (t podTemplate) checksum() string {
	sum, _, _ := unstructured.NestedString(t, "metadata", "annotations", checksumAnnotation)
	return sum
}

func (t podTemplate) typed() (typed core.PodTemplateSpec) {
	_ = runtime.DefaultUnstructuredConverter.FromUnstructured(t, &typed) // Kubernetes has accepted it
	return typed
}

// canaryRollout is the state of a trial, which gives a new template to one broker. Until that
// broker works, the StatefulSet has the proven template, so any other pod comes back as it was,
// also while the operator is gone:
//
//	StatefulSet   proven ─────┬─ new ──────────────┬─ proven ───────────┬─ new ───
//	one pod       old ────────┴─ deleted, created ─┴─ starts, is ready ─┴─────────
type canaryRollout struct {
	// Template is the checksum of the new template, or empty if there is no trial.
	Template string `json:"template,omitempty"`
	// Pod is the old pod of Broker while the StatefulSet has the new template.
	Pod    types.UID `json:"pod,omitempty"`
	Broker int       `json:"broker,omitempty"`
	// Gone is when that pod was first seen to have no successor.
	Gone time.Time `json:"gone,omitzero"`
}

func (p *reconciler) onTrial() bool { return p.state.Trial.Template != "" }

// holdsBack reports whether the StatefulSet must have the proven template instead of the new one.
func (p *reconciler) holdsBack() bool { return p.onTrial() && p.state.Trial.Pod == "" }

// followTrial begins and ends a trial. It changes only the state.
func (p *reconciler) followTrial(now time.Time) {
	s, sum := p.state, p.template.checksum()
	// A StatefulSet that is deleted during a trial comes back with the proven template.
	if p.set.UID == "" && s.Trial.Template != sum || p.volumesLost() {
		s.Proven, s.ProvenSettings = nil, nil // no broker is left to protect
	} else if s.Proven == nil {
		s.Proven = p.workingTemplate()
	}
	works := func(pod brokerPod) bool { return !pod.outdated && pod.available && p.view.isUp(pod.id) }
	if slices.ContainsFunc(p.brokerPods(), works) || p.cluster.Annotations[skipTrialAnnotation] == fmt.Sprint(p.cluster.Generation) {
		s.Proven, s.ProvenSettings = p.template, p.settings
	}
	if s.Trial.Template != sum || s.Proven == nil || s.Proven.checksum() == sum {
		s.Trial = canaryRollout{}
		// Without a controller, one broker can prove nothing, and the change may be the repair.
		if s.Proven != nil && s.Proven.checksum() != sum && p.view != nil {
			s.Trial.Template = sum
		}
	}
	switch t, pod := &s.Trial, p.pods[p.release.pod(s.Trial.Broker)]; {
	case t.Pod == "":
	case pod == nil && t.Gone.IsZero():
		t.Gone = now
	case pod == nil:
		if now.Sub(t.Gone) > createWithin {
			t.Pod = ""
		}
	case pod.UID != t.Pod:
		*t = canaryRollout{Template: sum}
	case pod.DeletionTimestamp == nil || now.After(pod.DeletionTimestamp.Add(createWithin)):
		t.Pod = "" // the pod was not deleted, or its node does not answer
	}
}

// workingTemplate returns the StatefulSet's template if a ready pod has it, and otherwise nil. It
// stands in for the proven one after the loss of the state.
func (p *reconciler) workingTemplate() podTemplate {
	for _, pod := range p.brokerPods() {
		if pod.ready && p.pods[p.release.pod(pod.id)].Annotations[checksumAnnotation] == p.set.Spec.Template.Annotations[checksumAnnotation] {
			template, _ := runtime.DefaultUnstructuredConverter.ToUnstructured(&p.set.Spec.Template) // it came from JSON
			return template
		}
	}
	return nil
}

// nextOnTrial limits the choice of nextRestart to what a trial allows.
func nextOnTrial(pods []brokerPod, v *view, next *brokerPod, waiting error) (*brokerPod, error) {
	fresh := slices.DeleteFunc(slices.Clone(pods), func(pod brokerPod) bool { return pod.uid == "" || pod.outdated })
	if len(fresh) == 0 {
		return next, waiting
	}
	// Kubernetes may have created a further pod while the StatefulSet had the new template.
	if len(fresh) > 1 && !slices.ContainsFunc(fresh, func(pod brokerPod) bool { return !isDown(pod, v) }) {
		return &fresh[0], nil
	}
	return nil, working("Waiting", "broker %d tries the new values, and the others keep the old ones until it works; "+
		"if this lasts, see its log", fresh[0].id)
}

// offer gives the StatefulSet the new template for the successor of one pod.
func (p *reconciler) offer(ctx context.Context, pod *brokerPod) error {
	p.state.Trial = canaryRollout{Template: p.state.Trial.Template, Pod: pod.uid, Broker: pod.id}
	if err := p.stored.save(ctx, p.operator); err != nil {
		return err
	}
	if err := p.apply(ctx, p.state.Brokers); err != nil {
		return err
	}
	err := wait.PollUntilContextTimeout(ctx, 100*time.Millisecond, readTimeout, true, func(ctx context.Context) (bool, error) {
		err := p.Get(ctx, client.ObjectKeyFromObject(&p.set), &p.set)
		return p.set.Status.ObservedGeneration == p.set.Generation, err
	})
	if err != nil {
		return fmt.Errorf("wait until Kubernetes has seen the new StatefulSet: %w", err)
	}
	return nil
}
