package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	core "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// usedBucket begins the error of a broker that refuses to found a cluster (bucket.CheckUnused).
const usedBucket = "the bucket already has "

// clustersInBucket returns the clusters because of which the brokers found no new one, or "".
func (p *reconciler) clustersInBucket() string {
	for _, b := range p.brokerPods() {
		if b.uid == "" || b.outdated || p.state.ClusterID != "" {
			continue
		}
		if _, rest, found := strings.Cut(lastError(p.pods[p.release.pod(b.id)]), usedBucket); found {
			clusters, _, _ := strings.Cut(rest, ":")
			return clusters
		}
	}
	return ""
}

// brokerFailure returns why a broker cannot run, or nil if no pod shows a reason.
func (p *reconciler) brokerFailure(ctx context.Context) error {
	for _, outdated := range []bool{false, true} { // a new pod says more about the resource
		for _, b := range p.brokerPods() {
			if b.uid == "" || b.ready || b.outdated != outdated {
				continue
			}
			if why := p.podFailure(ctx, p.pods[p.release.pod(b.id)]); why != "" {
				return blocked("BrokerFailed", "broker %d %s", b.id, why)
			}
		}
	}
	return nil
}

func (p *reconciler) podFailure(ctx context.Context, pod *core.Pod) string {
	for _, c := range pod.Status.Conditions {
		switch text := strings.ToLower(strings.ReplaceAll(c.Message, " ", "")); {
		case c.Type != core.PodScheduled || c.Reason != core.PodReasonUnschedulable:
		case strings.Contains(text, "persistentvolume") || strings.Contains(text, "storageclass"):
			return "gets no volume: see the events of its claim. To correct spec.values.storage of a new cluster, delete the Cluster " +
				"and the claims that are Pending, and create it again: " + c.Message
		default:
			return "fits on no node: add one, or change resources, zones, nodeSelector or oneBrokerPerNode in spec.values: " + c.Message
		}
	}
	for _, c := range pod.Status.ContainerStatuses {
		switch w := c.State.Waiting; {
		case w == nil || w.Reason == "ContainerCreating" || w.Reason == "CrashLoopBackOff":
		case strings.Contains(w.Reason, "Image"):
			return fmt.Sprintf("cannot get the image %s: correct spec.values.image: %s", c.Image, w.Message)
		default:
			return fmt.Sprintf("cannot start: correct spec.values, or create what is missing: %s: %s", w.Reason, w.Message)
		}
	}
	if text := lastError(pod); text != "" {
		return text
	}
	if pod.Status.Phase == core.PodPending {
		return p.missingSource(ctx, pod)
	}
	return ""
}

// lastError describes the end of a broker that has not reached its controller since.
func lastError(pod *core.Pod) string {
	for _, c := range pod.Status.ContainerStatuses {
		end := c.State.Terminated
		if end == nil {
			end = c.LastTerminationState.Terminated
		}
		if end == nil || c.Started != nil && *c.Started || c.State.Running != nil && time.Since(c.State.Running.StartedAt.Time) > settledAfter {
			continue
		}
		if end.Reason == "OOMKilled" {
			return "has run out of memory: raise the limit in spec.values.resources, or lower spec.values.settings.memory"
		}
		// The message is the end of the log. The error comes last, and may have several lines.
		text := lastLine(end.Message)
		if at := strings.LastIndex("\n"+end.Message, "\ntidewater: "); at >= 0 {
			text = strings.Join(strings.Fields(end.Message[at:])[1:], " ")
		}
		return fmt.Sprintf("has ended with code %d: %s", end.ExitCode, text)
	}
	return ""
}

// missingSource names a Secret or ConfigMap that a pod mounts and that does not exist. Only an
// event would say so, and the operator may not read events. It does not read the objects' data.
func (p *reconciler) missingSource(ctx context.Context, pod *core.Pod) string {
	var sources [][2]string
	add := func(kind, name string, optional *bool) {
		if optional == nil || !*optional {
			sources = append(sources, [2]string{kind, name})
		}
	}
	for _, v := range pod.Spec.Volumes {
		switch {
		case v.Secret != nil:
			add("Secret", v.Secret.SecretName, v.Secret.Optional)
		case v.ConfigMap != nil:
			add("ConfigMap", v.ConfigMap.Name, v.ConfigMap.Optional)
		case v.Projected != nil:
			for _, s := range v.Projected.Sources {
				if s.Secret != nil {
					add("Secret", s.Secret.Name, s.Secret.Optional)
				}
			}
		}
	}
	for _, source := range slices.Compact(sources) {
		o := &meta.PartialObjectMetadata{TypeMeta: meta.TypeMeta{APIVersion: "v1", Kind: source[0]}}
		if apierrors.IsNotFound(p.Get(ctx, client.ObjectKey{Name: source[1]}, o)) {
			return fmt.Sprintf("needs the %s %s: create it in this namespace, or correct its name in spec.values", source[0], source[1])
		}
	}
	return ""
}
