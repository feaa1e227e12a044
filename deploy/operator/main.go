package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"time"

	"github.com/go-logr/logr"
	"k8s.io/apimachinery/pkg/runtime"
	builtin "k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/tools/events"
	"k8s.io/klog/v2"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/builder"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/controller"
	"sigs.k8s.io/controller-runtime/pkg/handler"
	"sigs.k8s.io/controller-runtime/pkg/healthz"
	metrics "sigs.k8s.io/controller-runtime/pkg/metrics/server"
	"sigs.k8s.io/controller-runtime/pkg/predicate"
)

// version is set by a release. It is the default tag of the brokers' image.
var version = "v0.0.0"

const (
	operatorName = "tidewater-operator"
	// clustersAtOnce keeps a cluster that does not answer from delaying the others.
	clustersAtOnce = 4
)

// operator is what all controllers need.
type operator struct {
	client.Client // without a cache
	events        events.EventRecorder
	chart         *chart
}

func main() {
	namespace := flag.String("namespace", "", "the namespace of the resources")
	chartDir := flag.String("chart", "/tidewater", "the folder of the Helm chart")
	domain := flag.String("cluster-domain", "cluster.local", "the DNS domain of this Kubernetes cluster")
	flag.Parse()
	log := logr.FromSlogHandler(slog.NewTextHandler(os.Stderr, nil))
	ctrl.SetLogger(log)
	klog.SetLogger(log)
	if err := run(ctrl.SetupSignalHandler(), *namespace, *chartDir, *domain); err != nil {
		fmt.Fprintln(os.Stderr, operatorName+":", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, namespace, chartDir, domain string) error {
	if namespace == "" {
		return errors.New("--namespace is missing")
	}
	chart, err := loadChart(chartDir)
	if err != nil {
		return fmt.Errorf("load the chart: %w", err)
	}
	chart.defaults["clusterDomain"] = domain
	scheme := runtime.NewScheme()
	addKinds(scheme)
	config, err := ctrl.GetConfig()
	if err = errors.Join(err, builtin.AddToScheme(scheme)); err != nil {
		return err
	}
	manager, err := ctrl.NewManager(config, ctrl.Options{
		Scheme: scheme, Cache: cache.Options{DefaultNamespaces: map[string]cache.Config{namespace: {}},
			DefaultTransform: cache.TransformStripManagedFields()},
		Metrics: metrics.Options{BindAddress: ":8080"}, HealthProbeBindAddress: ":8081",
		LeaderElection: true, LeaderElectionID: operatorName, LeaderElectionNamespace: namespace, LeaderElectionReleaseOnCancel: true,
		// Twice the defaults, so that a slow API server does not end the operator.
		LeaseDuration: new(30 * time.Second), RenewDeadline: new(20 * time.Second), RetryPeriod: new(4 * time.Second),
	})
	if err != nil {
		return err
	}
	direct, err := client.New(config, client.Options{Scheme: scheme, Mapper: manager.GetRESTMapper()})
	if err != nil {
		return err
	}
	// This client refuses objects of other namespaces.
	o := &operator{Client: client.NewNamespacedClient(direct, namespace), events: manager.GetEventRecorder(operatorName), chart: chart}
	options, changed := controller.Options{MaxConcurrentReconciles: clustersAtOnce}, predicate.GenerationChangedPredicate{}
	err = errors.Join(
		manager.AddHealthzCheck("ping", healthz.Ping),
		builder.ControllerManagedBy(manager).Named("clusters").WithOptions(options).WithEventFilter(changed).For(&Cluster{}).Complete(clusters{o}),
		builder.ControllerManagedBy(manager).Named("contents").WithOptions(options).WithEventFilter(changed).For(&Cluster{}).
			Watches(&Topic{}, toCluster[TopicSpec]()).Watches(&Schema{}, toCluster[SchemaSpec]()).Complete(contentController{o, (*session).syncTopics}),
		builder.ControllerManagedBy(manager).Named("users").WithOptions(options).WithEventFilter(changed).For(&Cluster{}).
			Watches(&User{}, toCluster[UserSpec]()).Complete(contentController{o, (*session).syncUsers}),
	)
	if err != nil {
		return err
	}
	return manager.Start(ctx)
}

// toCluster turns a change of a resource into a pass over the contents of its cluster.
func toCluster[S contentSpec]() handler.EventHandler {
	return handler.EnqueueRequestsFromMapFunc(func(_ context.Context, o client.Object) []ctrl.Request {
		return []ctrl.Request{{NamespacedName: client.ObjectKey{Namespace: o.GetNamespace(), Name: o.(*Resource[S]).Spec.content().Cluster}}}
	})
}
