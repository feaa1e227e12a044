package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
	"github.com/twmb/franz-go/pkg/sr"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	conditions "k8s.io/apimachinery/pkg/api/meta"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/controller/controllerutil"
)

const (
	// contentsEvery is how soon a changed password, or a change by hand, is noticed.
	contentsEvery = 30 * time.Second
	// contentsRetry is the pause after a pass in which a resource has failed.
	contentsRetry = 10 * time.Second
	// unansweredMax is how many resources of a pass may wait in vain. The next pass connects again.
	unansweredMax = 3
	// unavailable is the reason of resources whose cluster does not answer.
	unavailable = "ClusterUnavailable"
	// finalizer is only on resources whose deletion deletes data.
	finalizer = "tidewater.dev/delete-data"
)

// contentController is a controller of the Users of a cluster, or of its Topics and Schemas. Users
// have their own, because a removal must not wait for a thousand new topics.
type contentController struct {
	*operator
	sync func(s *session, ctx context.Context) (resources int, err error)
}

// session is one pass over the contents of a cluster.
type session struct {
	*operator
	cluster string
	// unusable is why the clients below are nil or useless. gone is set if the Cluster does not exist.
	unusable error
	gone     bool
	admin    *admin
	view     *view
	kafka    *kgo.Client
	kadm     *kadm.Client
	registry *sr.Client
	// administrators are those of the Cluster's spec.
	administrators []string
	// failed is set if a resource is not ready, and more if one is left for the next pass.
	failed, more bool
	// unanswered counts the resources for which the cluster has not answered.
	unanswered int
	// topics has the partitions of each topic. It is nil until a Topic needs it.
	topics map[string][]partition
	// properties has the properties that are set for each topic of a resource.
	properties map[string]map[string]string
	access     access
}

// handlers do the work for one kind. name is the name in the cluster.
type handlers[S any] struct {
	// changesMax, if not 0, limits the new and changed resources of a pass.
	changesMax int
	// begin, if not nil, gets the names of all resources that stay, before any is applied.
	begin func(ctx context.Context, names []string) error
	// allowed returns why no resource may own a name.
	allowed func(name string) error
	// exists reports whether the cluster has something of that name that a resource would take over.
	exists func(ctx context.Context, name string) (bool, error)
	apply  func(ctx context.Context, name string, r *Resource[S]) error
	delete func(ctx context.Context, name string) error
}

// Reconcile implements reconcile.Reconciler.
func (c contentController) Reconcile(ctx context.Context, request ctrl.Request) (ctrl.Result, error) {
	s := &session{operator: c.operator, cluster: request.Name}
	if s.unusable = s.open(ctx); s.admin != nil {
		defer s.admin.close()
	}
	if s.kafka != nil {
		defer s.kafka.Close()
	}
	resources, err := c.sync(s, ctx)
	if err != nil {
		// An error would let the pauses grow to a quarter of an hour.
		ctrl.LoggerFrom(ctx).Error(err, "pass failed; retrying")
		s.failed = true
	}
	switch {
	case s.gone && resources == 0 && !s.failed:
		return ctrl.Result{}, nil
	case s.more && err == nil:
		return ctrl.Result{RequeueAfter: time.Millisecond}, nil
	case s.failed || s.unusable != nil:
		return ctrl.Result{RequeueAfter: contentsRetry}, nil
	}
	return ctrl.Result{RequeueAfter: contentsEvery}, nil
}

// syncTopics begins with the schemas, because the table of a topic may need them.
func (s *session) syncTopics(ctx context.Context) (resources int, err error) {
	schemas, schemasErr := syncAll(ctx, s, handlers[SchemaSpec]{exists: s.subjectExists, apply: s.applySchema, delete: s.deleteSchema})
	topics, topicsErr := syncAll(ctx, s, handlers[TopicSpec]{begin: s.readProperties, allowed: topicAllowed, exists: s.topicExists,
		apply: s.applyTopic, delete: s.deleteTopic})
	return schemas + topics, errors.Join(schemasErr, topicsErr)
}

func (s *session) open(ctx context.Context) error {
	cluster := &Cluster{}
	err := s.Get(ctx, client.ObjectKey{Name: s.cluster}, cluster)
	if s.gone = apierrors.IsNotFound(err); s.gone {
		return blocked("NoCluster", "spec.cluster: this namespace has no Cluster %s", s.cluster)
	} else if err != nil {
		return err
	}
	s.administrators = cluster.Spec.Administrators
	r, err := s.chart.release(cluster)
	if err == nil && cluster.Status.ClusterID == "" {
		err = errors.New("it has not started")
	}
	if err == nil {
		s.admin, s.view, err = s.connect(ctx, r, []int{0, 1, 2})
	}
	if err != nil {
		return working(unavailable, "the Cluster %s does not answer: %v", s.cluster, err)
	}
	kafka := []kgo.Opt{kgo.SeedBrokers(r.host(s.admin.broker) + ":9092"), kgo.ClientID(operatorName), kgo.DialTLSConfig(s.admin.tls)}
	registry := []sr.ClientOpt{sr.URLs(s.admin.url(8081)), sr.HTTPClient(s.admin.http)}
	if r.auth {
		password := strings.TrimRight(string(s.admin.secret["admin-password"]), "\r\n")
		kafka = append(kafka, kgo.SASL(scram.Auth{User: "admin", Pass: password}.AsSha512Mechanism()))
		registry = append(registry, sr.BasicAuth("admin", password))
	}
	if s.kafka, err = kgo.NewClient(kafka...); err != nil {
		return err
	}
	s.kadm = kadm.NewClient(s.kafka)
	s.registry, err = sr.NewClient(registry...)
	return err
}

// syncAll works on all resources of one kind that name the cluster, and returns their number.
func syncAll[S contentSpec](ctx context.Context, s *session, h handlers[S]) (int, error) {
	var list List[S]
	if err := s.List(ctx, &list); err != nil {
		return 0, err
	}
	all := slices.DeleteFunc(list.Items, func(r Resource[S]) bool { return r.Spec.content().Cluster != s.cluster })
	slices.SortFunc(all, byClaim)
	if h.begin != nil && s.unusable == nil {
		var names []string
		for i := range all {
			if all[i].DeletionTimestamp == nil {
				names = append(names, nameInCluster(&all[i]))
			}
		}
		work, stop := context.WithTimeout(ctx, changeTimeout)
		defer stop()
		s.unusable = h.begin(work, names)
	}
	owners, changes := map[string]string{}, 0 // the resource for each name in the cluster
	var errs []error
	for i := range all {
		r := &all[i]
		name := nameInCluster(r)
		var refused error
		if owner, owned := owners[name]; owned {
			refused = blocked("NameInUse", "the resource %s owns the name %s: delete one of the two", owner, name)
		} else if owners[name] = r.Name; h.allowed != nil && s.unusable == nil {
			refused = h.allowed(name)
		}
		ready := conditions.FindStatusCondition(r.Status.Conditions, "Ready")
		if h.changesMax > 0 && r.DeletionTimestamp == nil && (ready == nil || ready.ObservedGeneration != r.Generation || ready.Reason == unavailable) {
			if changes++; changes > h.changesMax && s.unusable == nil {
				s.more = true
				continue
			}
		}
		errs = append(errs, syncOne(ctx, s, h, name, r, refused))
	}
	return len(all), errors.Join(errs...)
}

func nameInCluster[S contentSpec](r *Resource[S]) string {
	return cmp.Or(r.Spec.content().Name, r.Name)
}

// byClaim puts first the resource that owns a name, and else the oldest one.
func byClaim[S any](a, b Resource[S]) int {
	switch {
	case a.Status.Owner && !b.Status.Owner:
		return -1
	case b.Status.Owner && !a.Status.Owner:
		return 1
	}
	return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time), cmp.Compare(a.Name, b.Name))
}

// syncOne applies a resource or deletes its data, unless it is refused, and writes its status.
func syncOne[S contentSpec](ctx context.Context, s *session, h handlers[S], name string, r *Resource[S], refused error) error {
	work, stop := context.WithTimeout(ctx, changeTimeout)
	defer stop()
	err := cmp.Or(refused, s.unusable)
	deletes := r.Spec.deletesData() && refused == nil && !s.gone
	claims := err == nil && !r.Status.Owner
	if r.DeletionTimestamp == nil {
		if claims {
			err = own(work, s, h, name, r)
		}
		// Only a resource that has been applied, or is about to be, has data of its own.
		if err := setFinalizer(ctx, s.operator, r, deletes && (err == nil || r.Status.Owner)); err != nil {
			return err
		}
	} else {
		// The finalizer alone proves nothing: a manifest that was exported has it, too.
		if deletes = deletes && r.Status.Owner && controllerutil.ContainsFinalizer(r, finalizer); deletes && err == nil {
			err = h.delete(work, name)
		}
		if !deletes || err == nil {
			return setFinalizer(ctx, s.operator, r, false)
		}
	}
	before := clone(r)
	if err == nil {
		if err = h.apply(work, name, r); claims && madeNothing(work, h, name, r, err) {
			r.Status.Owner = false
		}
	} else if refused != nil {
		r.Status.Owner = false
	}
	s.failed = s.failed || err != nil
	// A resource that has been applied stays ready while its cluster does not answer.
	if ready := conditions.FindStatusCondition(r.Status.Conditions, "Ready"); s.unusable != nil && refused == nil && !s.gone &&
		ready != nil && ready.Reason == "Ready" && ready.ObservedGeneration == r.Generation {
		return nil
	}
	if silence := net.Error(nil); s.unusable == nil && errors.As(err, &silence) {
		if s.unanswered++; s.unanswered == unansweredMax {
			s.unusable = working(unavailable, "the Cluster %s does not answer: %v", s.cluster, err)
		}
	}
	setCondition(ctx, s.operator, r, "Ready", err)
	return saveStatus(ctx, s.operator, before, r)
}

// madeNothing reports whether the cluster has refused a resource, and has nothing of that name. The
// resource must not stay the owner then: it would take over or delete what somebody else creates.
func madeNothing[S contentSpec](ctx context.Context, h handlers[S], name string, r *Resource[S], applied error) bool {
	if why := (*conditionReason)(nil); !errors.As(applied, &why) || r.Spec.content().Adopt {
		return false
	}
	exists, err := h.exists(ctx, name)
	return err == nil && !exists
}

// own makes a resource the owner of its name. It writes the status before anything is created, so
// that a killed operator does not take its own work for somebody else's.
func own[S contentSpec](ctx context.Context, s *session, h handlers[S], name string, r *Resource[S]) error {
	if !r.Spec.content().Adopt {
		if exists, err := h.exists(ctx, name); err != nil {
			return err
		} else if exists {
			return blocked("Exists", "the cluster has %s already: choose another name, or set spec.adopt to true to take it over", name)
		}
	}
	before := clone(r)
	r.Status.Owner = true
	err := s.Status().Patch(ctx, r, client.MergeFromWithOptions(before, client.MergeFromWithOptimisticLock{}))
	r.Status.Owner = err == nil
	return err
}

func setFinalizer[S any](ctx context.Context, o *operator, r *Resource[S], on bool) error {
	before := clone(r)
	if on && !controllerutil.AddFinalizer(r, finalizer) || !on && !controllerutil.RemoveFinalizer(r, finalizer) {
		return nil
	}
	return client.IgnoreNotFound(o.Patch(ctx, r, client.MergeFromWithOptions(before, client.MergeFromWithOptimisticLock{})))
}

// answered returns the error of a request or of its result, with the broker's explanation.
func answered(requestErr, resultErr error, message string) error {
	switch {
	case errors.Is(resultErr, kerr.RequestTimedOut): // no refusal: the change may still be made
		return fmt.Errorf("ask the cluster: %w", resultErr)
	case errors.Is(requestErr, kerr.SaslAuthenticationFailed):
		return blocked("LoginFailed", "the brokers refuse the password of admin: in its Secret, the keys admin-password and users must agree")
	case resultErr != nil:
		return blocked("Refused", "%s", cmp.Or(message, resultErr.Error()))
	case requestErr != nil:
		return fmt.Errorf("ask the cluster: %w", requestErr)
	}
	return nil
}
