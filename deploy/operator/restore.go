package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	batch "k8s.io/api/batch/v1"
	core "k8s.io/api/core/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

const (
	// The annotations of a restore's Job: the key of its Restore, and a mark that the state has
	// its result.
	restoreAnnotation = "tidewater.dev/restore"
	notedAnnotation   = "tidewater.dev/noted"
	// restoreAgainAfter is the pause before a failed restore is tried again.
	restoreAgainAfter = 30 * time.Second
)

// key identifies what a restore replaces.
func (r *Restore) key() string { return fmt.Sprint(r.ClusterID, "/", r.Incarnation) }

// restoreWanted reports whether the resource names a restore that has not run.
func (p *reconciler) restoreWanted() bool {
	return p.cluster.Spec.Restore != nil && p.cluster.Spec.Restore.key() != p.state.Restored
}

// restoreDue reports whether a restore is wanted, and the cluster is new or has lost all volumes.
func (p *reconciler) restoreDue() bool {
	return p.restoreWanted() && (p.state.ClusterID == "" && (len(p.pods) == 0 || p.state.Unfounded) || p.volumesLost())
}

// restoreRefused is for a cluster that has data: a restore never stops its brokers.
func (p *reconciler) restoreRefused() error {
	if !p.restoreWanted() {
		return nil
	}
	// The message does not advise deleting the volumes: the restore may be refused even then.
	return blocked("RestoreRefused", "spec.restore: this cluster has volumes with data, so nothing is restored: remove spec.restore")
}

// restore takes the next step of a restore. It returns nil if the brokers may run.
func (p *reconciler) restore(ctx context.Context) error {
	job := &batch.Job{}
	if err := p.getOwn(ctx, "Job", p.release.name+"-restore", job); err != nil {
		return err
	}
	if job.Status.Succeeded > 0 {
		return p.finishRestore(ctx, job)
	}
	wanted := p.restoreDue()
	if !wanted && job.UID == "" {
		return nil
	}
	for id := 1; wanted && p.state.ClusterID == "" && !p.state.Unfounded && id < p.state.Brokers; id++ {
		if p.claims[p.release.claim(id)] != nil {
			return blocked("RestoreRefused", "the claim %s may have the data of a cluster: delete it, or remove spec.restore", p.release.claim(id))
		}
	}
	if err := p.apply(ctx, 0); err != nil {
		return err
	}
	if len(p.pods) > 0 {
		return working("Restoring", "the brokers on empty volumes stop")
	}
	next := &batch.Job{}
	if wanted {
		next = p.restoreJob()
	}
	if job.UID != "" {
		return p.followRestore(ctx, job, job.Annotations[checksumAnnotation] != next.Annotations[checksumAnnotation])
	}
	if p.claims[p.release.claim(0)] == nil {
		claim := &core.PersistentVolumeClaim{Spec: p.set.Spec.VolumeClaimTemplates[0].Spec}
		claim.Name, claim.Labels = p.release.claim(0), p.selector()
		if err := p.Create(ctx, claim); err != nil {
			return err
		}
	}
	if err := p.Create(ctx, next); err != nil {
		return err
	}
	return working("Restoring", "the Job %s restores the cluster", next.Name)
}

// followRestore reports on a Job that has not succeeded. It deletes the Job if that has failed, or
// if it has not begun and the resource has changed.
func (p *reconciler) followRestore(ctx context.Context, job *batch.Job, changed bool) error {
	var pods core.PodList
	if err := p.List(ctx, &pods, client.MatchingLabels{batch.ControllerUidLabel: string(job.UID)}); err != nil {
		return err
	}
	result, remove := working("Restoring", "the Job %s restores the cluster", job.Name), changed
	for _, c := range job.Status.Conditions {
		if c.Type == batch.JobFailed && c.Status == core.ConditionTrue {
			result = blocked("RestoreFailed", "%s", c.Message)
			remove = remove || time.Since(c.LastTransitionTime.Time) > restoreAgainAfter
		}
	}
	for _, pod := range pods.Items {
		remove = remove && pod.Status.Phase != core.PodRunning && pod.Status.Phase != core.PodSucceeded
		if pod.Status.Phase == core.PodPending {
			if why := p.podFailure(ctx, &pod); why != "" {
				result = blocked("RestoreFailed", "the pod of the restore %s", why)
			}
		}
		for _, c := range pod.Status.ContainerStatuses {
			switch end := c.State.Terminated; {
			case end == nil || end.ExitCode == 0:
			case strings.Contains(end.Message, "already belongs to a cluster"):
				result = blocked("RestoreRefused", "the claim %s has a cluster, perhaps from an earlier attempt that has succeeded: "+
					"keep the claim, and remove spec.restore to start that cluster", p.release.claim(0))
			default:
				result = blocked("RestoreFailed", "the restore has ended with code %d, and is tried again: %s", end.ExitCode, lastLine(end.Message))
			}
		}
	}
	if remove {
		if err := p.deleteExactly(ctx, job); err != nil {
			return err
		}
	}
	return result
}

func lastLine(text string) string {
	text = strings.TrimSpace(text)
	return text[strings.LastIndexByte(text, '\n')+1:]
}

// finishRestore notes that a restore has run, so that it never runs again. The Job's log names
// what the bucket lacked, so the Job stays until another restore needs its name, or its claim is
// deleted.
func (p *reconciler) finishRestore(ctx context.Context, job *batch.Job) error {
	if key := job.Annotations[restoreAnnotation]; job.Annotations[notedAnnotation] == "" {
		p.state.Restored, p.state.Brokers, p.state.Draining = key, brokersMin, 0
		// The new incarnation is higher still if attempts have failed. The brokers will report it.
		id, incarnation, _ := strings.Cut(key, "/")
		replaced, _ := strconv.ParseInt(incarnation, 10, 64) // Restore.key has written it
		p.state.ClusterID, p.state.Incarnation = id, replaced+1
		if claim := p.claims[p.release.claim(0)]; claim != nil {
			p.state.Volumes[0] = claim.UID
		}
		if err := p.stored.save(ctx, p.operator); err != nil {
			return err
		}
		// The mark is on the Job, because the user may delete the state to begin an empty cluster.
		before := job.DeepCopy()
		job.Annotations[notedAnnotation] = "true"
		if err := p.Patch(ctx, job, client.MergeFrom(before)); err != nil {
			return err
		}
		p.event(ctx, p.cluster, true, "Restored", fmt.Sprintf("the log of the Job %s says what was restored", job.Name))
	}
	// Kubernetes deletes no claim while a pod names it, even one that has ended.
	if claim := p.claims[p.release.claim(0)]; p.restoreDue() || claim != nil && claim.DeletionTimestamp != nil {
		if err := p.deleteExactly(ctx, job); err != nil {
			return err
		}
		return working("Restoring", "the Job of the last restore is deleted")
	}
	return nil
}

// restoreJob returns a Job that runs `tidewater restore` in the place of broker 0.
func (p *reconciler) restoreJob() *batch.Job {
	r, pod := p.cluster.Spec.Restore, *p.set.Spec.Template.DeepCopy()
	pod.Labels["app.kubernetes.io/name"] = "tidewater-restore" // no Service of the brokers selects it
	pod.Spec.RestartPolicy, pod.Spec.Affinity = core.RestartPolicyNever, nil
	pod.Spec.Volumes = append(pod.Spec.Volumes, core.Volume{Name: p.set.Spec.VolumeClaimTemplates[0].Name,
		VolumeSource: core.VolumeSource{PersistentVolumeClaim: &core.PersistentVolumeClaimVolumeSource{ClaimName: p.release.claim(0)}}})
	c := &pod.Spec.Containers[0]
	c.Lifecycle, c.StartupProbe, c.ReadinessProbe, c.LivenessProbe = nil, nil, nil, nil
	c.TerminationMessagePolicy = core.TerminationMessageFallbackToLogsOnError
	c.Command = []string{"/tidewater", "restore", "--replica-of=" + r.ClusterID, fmt.Sprint("--incarnation=", r.Incarnation),
		fmt.Sprint("--take-over=", r.TakeOver), fmt.Sprint("--without-passwords=", r.WithoutPasswords), fmt.Sprint("--end-at-damage=", r.EndAtDamage),
		fmt.Sprint("--without-hash-keys=", r.WithoutHashKeys)}
	for name, value := range map[string]string{"POD_NAME": p.release.pod(0), "TIDEWATER_NODE_ID": "0"} {
		c.Env[slices.IndexFunc(c.Env, func(v core.EnvVar) bool { return v.Name == name })] = core.EnvVar{Name: name, Value: value}
	}
	return &batch.Job{
		ObjectMeta: meta.ObjectMeta{Name: p.release.name + "-restore", OwnerReferences: []meta.OwnerReference{p.ownerReference()},
			Labels:      map[string]string{managedByLabel: operatorName, instanceLabel: p.cluster.Name},
			Annotations: map[string]string{restoreAnnotation: r.key(), checksumAnnotation: checksum(pod)}},
		Spec: batch.JobSpec{BackoffLimit: new(int32(0)), Template: pod},
	}
}
