package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	apps "k8s.io/api/apps/v1"
	batch "k8s.io/api/batch/v1"
	core "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/client/interceptor"
)

// stage plays Kubernetes and the brokers for the passes over one Cluster.
type stage struct {
	*reconciler
	t    *testing.T
	made int
}

// newStage returns three pods with the image tag "good", which have not started.
func newStage(t *testing.T) *stage {
	s := &stage{reconciler: newReconciler(t, "", "tls: {existingSecret: tls}"), t: t}
	s.setTag("good")
	_, s.set = s.adapted(t)
	s.set.UID, s.pods = "set", map[string]*core.Pod{}
	s.stored = &configMapValue[state]{object: core.ConfigMap{ObjectMeta: meta.ObjectMeta{Name: "state", UID: "state"}}}
	s.stored.value = state{Brokers: 3, Volumes: map[int]types.UID{}}
	s.state = &s.stored.value
	check(t, errors.Join(s.Create(t.Context(), &s.set), s.Create(t.Context(), &s.stored.object)))
	for id := range 3 {
		s.create(id)
	}
	return s
}

// newRunningStage returns a cluster whose template is proven.
func newRunningStage(t *testing.T) *stage {
	s := newStage(t)
	s.run(0, 1, 2)
	check(t, s.step())
	return s
}

func (s *stage) setTag(tag string) { s.release.values["image"].(map[string]any)["tag"] = tag }

// create gives a broker a new pod from the StatefulSet.
func (s *stage) create(id int) *core.Pod {
	var set apps.StatefulSet
	check(s.t, s.Get(s.t.Context(), client.ObjectKeyFromObject(&s.set), &set))
	pod := &core.Pod{ObjectMeta: set.Spec.Template.ObjectMeta, Spec: set.Spec.Template.Spec}
	s.made++
	pod.Name, pod.UID = s.release.pod(id), types.UID(fmt.Sprint(s.made))
	check(s.t, errors.Join(client.IgnoreNotFound(s.Delete(s.t.Context(), pod)), s.Create(s.t.Context(), pod)))
	pod.Status.ContainerStatuses = []core.ContainerStatus{{Name: "broker", State: core.ContainerState{Running: &core.ContainerStateRunning{}}}}
	s.pods[pod.Name] = pod
	return pod
}

// run makes exactly these brokers ready. Two of them have a controller.
func (s *stage) run(ids ...int) {
	s.view = &view{}
	for id := range 3 {
		s.pods[s.release.pod(id)].Status.Conditions = nil
		s.view.Brokers = append(s.view.Brokers, broker{ID: id, State: "offline"})
	}
	for _, id := range ids {
		s.pods[s.release.pod(id)].Status.Conditions = []core.PodCondition{{Type: core.PodReady, Status: core.ConditionTrue}}
		s.view.Brokers[id] = broker{ID: id, State: "active", Up: true}
	}
	if len(ids) < 2 {
		s.view = nil
	}
}

// step runs one pass, and creates the pods that it has deleted.
func (s *stage) step() error {
	err := s.act(s.t.Context())
	if why := (*conditionReason)(nil); err != nil && !errors.As(err, &why) {
		s.t.Fatal(err)
	}
	for id := range 3 {
		if s.pods[s.release.pod(id)] != nil && s.Get(s.t.Context(), client.ObjectKey{Name: s.release.pod(id)}, &core.Pod{}) != nil {
			s.create(id)
		}
	}
	return err
}

// settles runs some passes, and compares the tags of the pods.
func (s *stage) settles(want string) {
	s.t.Helper()
	var err error
	for range 6 {
		err = s.step()
	}
	var tags []string
	for id := range 3 {
		tags = append(tags, strings.TrimPrefix(s.pods[s.release.pod(id)].Spec.Containers[0].Image, "r:"))
	}
	if got := strings.Join(tags, " "); got != want {
		s.t.Fatalf("the pods have %s, want %s: %v", got, want, err)
	}
}

// A template with which a broker runs but never joins reaches no second broker.
func TestBrokenTemplateStaysOnOneBroker(t *testing.T) {
	s := newRunningStage(t)
	s.run(0, 1)
	s.setTag("bad")
	s.settles("good good bad")
	s.create(0) // an eviction
	s.run(1)
	s.settles("good good bad")
	// A further attempt goes to the same broker.
	s.setTag("worse")
	_ = s.step()
	s.run(0, 1)
	s.settles("good good worse")
	s.setTag("better")
	s.settles("good good better")
	// Once that broker works, the template is for all.
	s.run(0, 2)
	s.settles("good better better")
}

// A trial that fails stays on its broker if somebody deletes what the operator keeps for it.
func TestFailedTrialSurvivesDeletions(t *testing.T) {
	for name, remove := range map[string]func(*stage){
		"state": func(s *stage) { *s.state = state{Brokers: 3} },
		"StatefulSet": func(s *stage) {
			check(t, s.Delete(t.Context(), &s.set))
			s.set = apps.StatefulSet{}
		},
		"settings": func(s *stage) { check(t, s.DeleteAllOf(t.Context(), &core.ConfigMap{}, s.selector())) },
	} {
		t.Run(name, func(t *testing.T) {
			s := newRunningStage(t)
			s.run(0, 1)
			s.setTag("bad")
			s.release.values["settings"] = map[string]any{"no-such-setting": 1}
			s.settles("good good bad")
			remove(s)
			s.settles("good good bad")
			mounted := s.create(0).Spec.Volumes[0].ConfigMap.Name // an eviction
			check(t, s.Get(t.Context(), client.ObjectKey{Name: mounted}, &core.ConfigMap{}))
			if image := s.pods[s.release.pod(0)].Spec.Containers[0].Image; image != "r:good" {
				t.Errorf("a second broker gets %s", image)
			}
		})
	}
}

func TestRestoreSaysWhyItsPodDoesNotStart(t *testing.T) {
	s := newStage(t)
	pod := s.pods[s.release.pod(0)].DeepCopy()
	pod.ObjectMeta = meta.ObjectMeta{Name: "restore", Labels: map[string]string{batch.ControllerUidLabel: "job"}}
	pod.Status.Phase = core.PodPending
	check(t, s.Create(t.Context(), pod))
	why := s.followRestore(t.Context(), &batch.Job{ObjectMeta: meta.ObjectMeta{UID: "job"}}, false).(*conditionReason)
	if why.reason != "RestoreFailed" || !strings.Contains(why.message, "the pod of the restore needs the") {
		t.Errorf("%s: %s", why.reason, why.message)
	}
}

// The Job of a restore does not keep its claim from being deleted. The next restore replaces what
// it has made.
func TestVolumesCanBeLostAgainAfterARestore(t *testing.T) {
	s := newStage(t)
	s.cluster.Spec.Restore = &Restore{ClusterID: someID, Incarnation: 2}
	job := s.restoreJob()
	check(t, s.Create(t.Context(), job))
	claim := &core.PersistentVolumeClaim{ObjectMeta: meta.ObjectMeta{UID: "restored"}}
	s.claims = map[string]*core.PersistentVolumeClaim{s.release.claim(0): claim}
	check(t, s.finishRestore(t.Context(), job))
	claim.DeletionTimestamp = new(meta.Now())
	if _ = s.finishRestore(t.Context(), job); s.Get(t.Context(), client.ObjectKeyFromObject(job), job) == nil {
		t.Error("the Job stays")
	}
	s.claims = nil
	if why := fmt.Sprint(s.lostVolumes("")); !strings.Contains(why, "incarnation: 3}") {
		t.Error(why)
	}
}

// No pod is replaced while that would complete the deletion of a claim.
func TestRolloutKeepsDeletedClaims(t *testing.T) {
	s := newRunningStage(t)
	s.run(0, 1)
	s.claims = map[string]*core.PersistentVolumeClaim{s.release.claim(2): {ObjectMeta: meta.ObjectMeta{DeletionTimestamp: new(meta.Now())}}}
	s.setTag("next")
	if s.settles("good good good"); s.step().(*conditionReason).reason != "VolumeDeleted" {
		t.Error(s.step())
	}
	s.claims = nil
	s.settles("good good next")
}

// A shrink does not begin if the values that come with it are refused.
func TestRefusedChangeDecommissionsNoBroker(t *testing.T) {
	s, requests := newRunningStage(t), &answers{body: "{}"}
	s.admin = &admin{release: s.release, http: &http.Client{Transport: requests}}
	s.state.Brokers, s.view.Brokers = 4, append(s.view.Brokers, broker{ID: 3, State: "active", Up: true})
	s.Client = interceptor.NewClient(s.Client.(client.WithWatch), interceptor.Funcs{
		Apply: func(context.Context, client.WithWatch, runtime.ApplyConfiguration, ...client.ApplyOption) error {
			return apierrors.NewInvalid(schema.GroupKind{Kind: "StatefulSet"}, s.set.Name, nil)
		},
	})
	if why := s.step().(*conditionReason); why.reason != "Invalid" || requests.requests > 0 || s.state.Draining != 0 {
		t.Errorf("%s, after %d requests to the cluster", why.reason, requests.requests)
	}
}

func TestSecondPodOfATrialIsTakenBack(t *testing.T) {
	s := newRunningStage(t)
	s.run(0, 1)
	s.setTag("bad")
	_ = s.step()
	s.create(0) // before the next pass
	s.run(1)
	s.settles("good good bad")
}

func TestClusterWithoutAControllerGetsARepairAtOnce(t *testing.T) {
	s := newRunningStage(t)
	s.run()
	s.setTag("repair")
	s.settles("repair repair repair")
}

func TestUserCanSkipOneTrial(t *testing.T) {
	s := newRunningStage(t)
	s.run(0, 1)
	s.setTag("repair")
	s.cluster.Generation = 2
	for _, c := range [][2]string{{"1", "good good repair"}, {"2", "repair good repair"}} {
		s.cluster.Annotations = map[string]string{skipTrialAnnotation: c[0]}
		s.settles("good good repair")
		s.create(0)
		s.run(0, 1)
		s.settles(c[1])
	}
}

// The StatefulSet does not keep a new template for a pod that does not come.
func TestTrialWithoutAPodEnds(t *testing.T) {
	for name, pod := range map[string]func(*core.Pod) *core.Pod{
		"not created": func(*core.Pod) *core.Pod { return nil },
		"not deleted": func(old *core.Pod) *core.Pod { return old },
		"lost node":   func(old *core.Pod) *core.Pod { old.DeletionTimestamp = new(meta.Now()); return old },
	} {
		s := newRunningStage(t)
		s.run(0, 1)
		s.setTag("bad")
		if _ = s.act(t.Context()); s.holdsBack() || !s.onTrial() {
			t.Fatalf("%s: %+v", name, s.state.Trial)
		}
		s.pods[s.release.pod(2)] = pod(s.pods[s.release.pod(2)])
		s.followTrial(time.Now())
		if s.followTrial(time.Now().Add(2 * createWithin)); !s.holdsBack() {
			t.Errorf("%s: %+v", name, s.state.Trial)
		}
	}
}

func ended(reason, log string) core.PodStatus {
	return core.PodStatus{ContainerStatuses: []core.ContainerStatus{{Name: "broker",
		State:                core.ContainerState{Waiting: &core.ContainerStateWaiting{Reason: "CrashLoopBackOff"}},
		LastTerminationState: core.ContainerState{Terminated: &core.ContainerStateTerminated{ExitCode: 1, Reason: reason, Message: log}}}}}
}

func TestStatusHasTheReasonOfThePod(t *testing.T) {
	waits := func(reason, message string) core.PodStatus {
		return core.PodStatus{Phase: core.PodPending, ContainerStatuses: []core.ContainerStatus{{Name: "broker", Image: "r:good",
			State: core.ContainerState{Waiting: &core.ContainerStateWaiting{Reason: reason, Message: message}}}}}
	}
	full := core.PodCondition{Type: core.PodScheduled, Reason: core.PodReasonUnschedulable, Message: "Insufficient memory"}
	unbound := full
	unbound.Message = "0/1 nodes are available: pod has unbound immediate PersistentVolumeClaims."
	for want, status := range map[string]core.PodStatus{
		"broker 1 cannot get the image r:good: correct spec.values.image: not found": waits("ErrImagePull", "not found"),
		`secret "bucket" not found`:           waits("CreateContainerConfigError", `secret "bucket" not found`),
		"broker 1 needs the Secret tls":       waits("ContainerCreating", ""),
		"Insufficient memory":                 {Conditions: []core.PodCondition{full}},
		"code 1: unknown key a unknown key b": ended("Error", "level=INFO\ntidewater: unknown key a\nunknown key b\n"),
		"gets no volume":                      {Conditions: []core.PodCondition{unbound}},
		"has run out of memory":               ended("OOMKilled", ""),
	} {
		s := newStage(t)
		s.pods[s.release.pod(1)].Status = status
		if why := s.step().(*conditionReason); why.reason != "BrokerFailed" || !strings.Contains(why.message, want) {
			t.Errorf("%s: %s, want %s", why.reason, why.message, want)
		}
	}
}

// Without any state, the operator learns from the brokers that the volumes are lost.
func TestUsedBucketMeansLostVolumes(t *testing.T) {
	s := newStage(t)
	if settings, _ := s.adapted(t); !strings.Contains(settings.Data["tidewater.yaml"], "require-unused-bucket: true") {
		t.Error("the brokers may found a cluster in a used bucket")
	}
	s.claims = map[string]*core.PersistentVolumeClaim{s.release.claim(0): {}, s.release.claim(1): {}}
	s.cluster.Spec.Restore = &Restore{ClusterID: someID, Incarnation: 2}
	if s.restoreDue() {
		t.Error("a restore stops brokers that may have data")
	}
	restore := s.cluster.Spec.Restore
	s.cluster.Spec.Restore = nil
	s.pods[s.release.pod(0)].Status = ended("Error", "tidewater: find the cluster: the bucket already has cluster "+someID+" at incarnation 2: if ...")
	if why := s.step().(*conditionReason); why.reason != "VolumesLost" || !strings.Contains(why.message, someID+" at incarnation 2, so") {
		t.Errorf("%s: %s", why.reason, why.message)
	}
	s.cluster.Spec.Restore, s.pods = restore, nil
	if why := s.step().(*conditionReason); why.reason != "Restoring" {
		t.Errorf("%s: %s", why.reason, why.message)
	}
}
