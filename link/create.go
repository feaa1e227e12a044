package link

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"path"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"

	"tidewater/broker/cluster"
	"tidewater/internal/setting"
	"tidewater/internal/topicconfig"
	"tidewater/link/api"
	"tidewater/link/source"
)

// clusterIDBytesMax limits the id of a source. Kafka's has 22 characters.
const clusterIDBytesMax = 255

// checkSpec returns all faults of a spec. They quote no address, which could contain a password.
func checkSpec(spec *api.Spec) error {
	if spec == nil || len(spec.Source) == 0 {
		return errors.New("--source: want the address of a broker of the source")
	}
	var f setting.Faults
	for _, addr := range spec.Source {
		_, _, err := net.SplitHostPort(addr)
		f.When(err != nil || strings.ContainsAny(addr, "@/"), "--source: want HOST:PORT; logins belong in link-keys-file")
	}
	if spec.Registry != "" {
		f.When(!setting.IsURL(spec.Registry, "http", "https") || strings.ContainsAny(spec.Registry, "@?#"),
			"--source-registry: want a URL such as https://registry:8081; logins belong in link-keys-file")
	}
	for _, name := range spec.Topics {
		f.When(!canMirror(name), "--topic: %.250q: want the name of a topic that is not internal", name)
	}
	for _, prefix := range spec.Prefixes {
		f.When(prefix == "" || strings.ContainsAny(prefix, `*?^\ `), "--topic-prefix: %.250q: want the start of a name, and no pattern", prefix)
	}
	for _, pattern := range spec.Exclude {
		_, err := path.Match(pattern, "")
		f.When(err != nil, "--exclude: %.250q: want a name, or a pattern such as test-*", pattern)
	}
	for name := range spec.Configs {
		f.When(topicconfig.IsPolicy(name), "--config: %s: a policy cannot check mirrored records; set it after the cutover", name)
	}
	f.When(spec.BytesPerSecond < 0, "--bytes-per-second: want 0 for no limit, or more")
	return f.Err()
}

// withSpec checks a spec, and returns l with it.
func (s *Service) withSpec(ctx context.Context, l cluster.Link, spec *api.Spec) (*cluster.Link, error) {
	if err := checkSpec(spec); err != nil {
		return nil, err
	}
	configs, faults := topicconfig.Normalize(spec.Configs)
	if len(faults) > 0 {
		return nil, &cluster.ConfigError{Faults: faults}
	}
	l.Source, l.Keys, l.Registry = spec.Source, spec.Keys, spec.Registry
	l.Topics, l.Prefixes, l.Exclude = spec.Topics, spec.Prefixes, spec.Exclude
	l.Tiered, l.Table, l.Configs, l.ACLs, l.BytesPerSecond = spec.Tiered, spec.Table, configs, spec.ACLs, spec.BytesPerSecond

	// Refuse properties that no topic can have here, such as a table without a bucket.
	probe := cluster.TopicSpec{Name: rand.Text(), Partitions: 1, ReplicationFactor: 1, Configs: wantedProperties(&l, nil)}
	if _, err := s.cfg.Controller.CreateTopic(ctx, probe, true); errors.Is(err, cluster.ErrInvalidConfig) {
		return nil, err
	}
	return &l, nil
}

func specOf(l *cluster.Link) api.Spec {
	return api.Spec{Source: l.Source, Keys: l.Keys, Registry: l.Registry, Topics: l.Topics, Prefixes: l.Prefixes, Exclude: l.Exclude,
		Tiered: l.Tiered, Table: l.Table, Configs: l.Configs, ACLs: l.ACLs, BytesPerSecond: l.BytesPerSecond}
}

func (s *Service) create(ctx context.Context, old *cluster.Link, r api.Request) (none api.Response, _ error) {
	if old != nil {
		return none, fmt.Errorf("link %s exists: change it with 'tidewater link alter', or choose another name", r.Name)
	}
	l, err := s.withSpec(ctx, cluster.Link{Name: r.Name}, r.Spec)
	if err != nil {
		return none, err
	}
	from, err := source.Open(s.sourceConfig(l))
	if err != nil {
		return none, err
	}
	defer from.Close()
	listed, err := from.Admin.Metadata(kadm.WithAuthorizedOps(ctx))
	switch l.SourceCluster = listed.Cluster; {
	case err != nil:
		return none, fmt.Errorf("reach the source: %w: check --source and --keys; the brokers connect to the source, not this command", err)
	case l.SourceCluster == cluster.FormatID(s.cfg.Controller.View().Identity().ClusterID):
		return none, errors.New("the source is this cluster itself, or a restored copy of it: name another cluster with --source")
	case len(l.SourceCluster) > clusterIDBytesMax:
		return none, errors.New("the source reports an invalid cluster id: check --source")
	}
	if err := s.checkSchemas(ctx, l); err != nil {
		return none, err
	}
	plan, err := s.planLink(ctx, l, from, listed)
	if err == nil && !r.DryRun {
		if err = s.cfg.Controller.SetLink(ctx, *l); err == nil {
			s.awaitTopics(ctx, plan.Topics)
		}
	}
	return api.Response{Links: []api.Link{plan}}, err
}

// awaitTopics waits a while for the new topics, so that the user's next command finds them.
func (s *Service) awaitTopics(ctx context.Context, topics []api.Topic) {
	ctx, cancel := context.WithTimeout(ctx, callPatience)
	defer cancel()
	_, _ = s.cfg.Controller.WaitView(ctx, func(v *cluster.View) bool { // describe shows those that are late
		return !slices.ContainsFunc(topics, func(t api.Topic) bool { return t.State == api.New && v.TopicByName(t.Name) == nil })
	})
}

// planLink describes what a new link would mirror, and what stands in the way.
func (s *Service) planLink(ctx context.Context, l *cluster.Link, from *source.Client, listed kadm.Metadata) (api.Link, error) {
	v := s.cfg.Controller.View()
	plan := summary(v, l)
	topics, err := surveyTopics(ctx, v, l, from)
	if err != nil {
		return plan, err
	}
	names := unmirrored(v, l, topics)
	if len(names) == 0 {
		plan.Notes = append(plan.Notes, "no topic is selected yet; the source lists only those on which the link's user has Describe")
	}
	sizes := topicBytes(ctx, from, listed.Brokers, topics)
	if len(sizes) == 0 && len(topics) > 0 {
		plan.Notes = append(plan.Notes, "the source reports no sizes. They need Describe on its cluster, as does --acls; "+
			"without that right, only the groups follow on which the link's user has Describe")
	}
	taken := map[string]bool{} // the controller finds similar names only when it creates a topic
	for _, t := range v.Topics() {
		taken[plainName(t.Name)] = true
	}
	for _, name := range names {
		t := api.Topic{Name: name, State: api.New, Partitions: len(listed.Topics[name].Partitions), Cause: missingRight(listed.Topics[name]),
			Lag: -1, SecondsLeft: -1, Bytes: -1}
		if size, known := sizes[name]; known {
			t.Bytes = size
		}
		if err := createMirror(ctx, s.cfg.Controller, l, name, topics[name], true); err != nil {
			t.State, t.Cause = api.Skipped, strings.TrimSuffix(printable(err.Error())+"; "+t.Cause, "; ")
		} else if taken[plainName(name)] {
			t.State, t.Cause = api.Skipped, "the name of another topic here differs only in '.' and '_': delete that, or leave this one out with --exclude"
		}
		plan.Topics = append(plan.Topics, t)
	}
	return plan, ctx.Err()
}

// topicBytes returns the sizes that the source reports. A partition counts by its largest replica.
func topicBytes(ctx context.Context, from *source.Client, brokers kadm.BrokerDetails, topics map[string]*sourceTopic) map[string]int64 {
	type partition struct {
		topic  string
		number int32
	}
	sizes, largest := map[string]int64{}, map[partition]int64{}
	// A link works without sizes. The brokers take turns, because each response can be large.
	ctx, cancel := context.WithTimeout(ctx, callPatience)
	defer cancel()
	for _, b := range brokers {
		ofBroker, _ := from.Admin.DescribeBrokerLogDirs(ctx, b.NodeID, nil)
		for _, replica := range ofBroker.SortedPartitions() {
			p := partition{replica.Topic, replica.Partition}
			if t := topics[p.topic]; t != nil && p.number >= 0 && p.number < t.partitions {
				largest[p] = max(largest[p], replica.Size)
			}
		}
	}
	for p, size := range largest {
		sizes[p.topic] += size
	}
	return sizes
}

// missingRight says what the link's user may not do, if the source reports it (KIP-430).
func missingRight(t kadm.TopicDetail) string {
	switch rights := t.AuthorizedOperations; {
	case len(rights) == 0: // not reported
	case !slices.Contains(rights, kadm.OpRead):
		return "the link's user lacks Read on the topic at the source"
	case !slices.Contains(rights, kadm.OpAlterConfigs):
		return "a cutover will need AlterConfigs on the topic at the source"
	}
	return ""
}
