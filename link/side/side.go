// Package side sends the Kafka requests of cutover, rollback and verify to one side of a cluster
// link. It implements move.Source, and batches each read by broker.
//
// Records, markers and properties go to one broker, once: the retries of a client library could
// double a marker, or apply a property after it was undone. A missing answer is an error.
//
// The package stores nothing, and no goroutine outlives a call.
package side

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/loopback"
	"tidewater/link/move"
)

const (
	readTimeout = 15 * time.Second
	fetchBytes  = 1 << 20
	// anyBroker lets the client choose the broker, and retry.
	anyBroker = -2
	// With the replica id of a debugger, ListOffsets returns the log's end instead of the high
	// watermark. They differ after a write with acks=1, and on a new leader.
	consumerID, debuggerID = -1, -2
	latest, earliest       = -1, -2
)

// Client reaches one side until its context ends. It is safe for concurrent use.
type Client struct {
	ctx   context.Context
	name  string // for errors
	kafka *kgo.Client
	id    string // of the cluster; empty accepts any

	mu     sync.Mutex
	routes map[move.Partition]route // from the last Metadata
	absent absences
}

type route struct {
	topicID       [16]byte
	leader, epoch int32
}

// New returns a client that refuses any cluster but that with clusterID, unless that is empty.
func New(ctx context.Context, name string, kafka *kgo.Client, clusterID string) *Client {
	return &Client{ctx: ctx, name: name, kafka: kafka, id: clusterID, routes: map[move.Partition]route{}, absent: absences{}}
}

func call[R kmsg.Response](c *Client, broker int32, timeout time.Duration, req kmsg.Request) (none R, _ error) {
	ctx, cancel := context.WithTimeout(c.ctx, timeout)
	defer cancel()
	var to kmsg.Requestor = c.kafka
	if broker != anyBroker {
		to = c.kafka.Broker(int(broker))
	}
	resp, err := to.Request(ctx, req)
	if err != nil {
		return none, fmt.Errorf("send %s to %s: %w", kmsg.NameForKey(req.Key()), c.name, err)
	}
	return resp.(R), nil
}

// refusals are the codes after which the request has had no effect, and would fail again.
var refusals = []error{kerr.TopicAuthorizationFailed, kerr.GroupAuthorizationFailed, kerr.ClusterAuthorizationFailed, kerr.PolicyViolation,
	kerr.InvalidConfig, kerr.InvalidRequest, kerr.InvalidRecord, kerr.InvalidTimestamp, kerr.MessageTooLarge, kerr.RecordListTooLarge,
	kerr.UnsupportedCompressionType, kerr.UnsupportedForMessageFormat, kerr.OffsetMetadataTooLarge}

// failure returns the error for a code, and nil for 0.
func (c *Client) failure(action string, subject any, code int16) error {
	switch err := kerr.ErrorForCode(code); {
	case err == nil:
		return nil
	case slices.Contains(refusals, err):
		return move.Refuse("%s refuses to %s %v: %w", c.name, action, subject, err)
	default:
		return fmt.Errorf("%s failed to %s %v: %w", c.name, action, subject, err)
	}
}

func (c *Client) lacks(subject any) error {
	return fmt.Errorf("%s has not answered for %v", c.name, subject)
}

func (c *Client) route(p move.Partition) route {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.routes[p]
}

// metadata returns an entry for each name, and the running brokers. It updates the routes.
func (c *Client) metadata(names []string, withRights bool) (topics map[string]kmsg.MetadataResponseTopic, running map[int32]bool, _ error) {
	topics, running = map[string]kmsg.MetadataResponseTopic{}, map[int32]bool{}
	req := &kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{}, IncludeTopicAuthorizedOperations: withRights}
	for _, name := range names {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
		topics[name] = kmsg.MetadataResponseTopic{ErrorCode: kerr.UnknownTopicOrPartition.Code}
	}
	resp, err := call[*kmsg.MetadataResponse](c, anyBroker, readTimeout, req)
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil {
		clear(c.absent) // the source may be starting again
		return nil, nil, err
	}
	if id := loopback.Text(resp.ClusterID); c.id != "" && id != c.id {
		return nil, nil, fmt.Errorf("the addresses of %s lead to cluster %.64q instead of %q", c.name, id, c.id)
	}
	for _, b := range resp.Brokers {
		if b.NodeID >= 0 {
			running[b.NodeID] = true
		}
	}
	for _, t := range resp.Topics {
		name := loopback.Text(t.Topic)
		if _, asked := topics[name]; !asked {
			continue
		}
		slices.SortFunc(t.Partitions, func(a, b kmsg.MetadataResponseTopicPartition) int { return cmp.Compare(a.Partition, b.Partition) })
		for i, p := range t.Partitions {
			if int(p.Partition) != i || !running[p.Leader] {
				t.ErrorCode = kerr.LeaderNotAvailable.Code
				break
			}
			c.routes[move.Partition{Topic: name, Index: p.Partition}] = route{t.TopicID, p.Leader, p.LeaderEpoch}
		}
		topics[name] = t
	}
	for name, t := range topics {
		c.absent.note(name, t.ErrorCode == kerr.UnknownTopicOrPartition.Code && len(running) > 0, time.Now())
	}
	return topics, running, nil
}

// deleted reports whether an error means that the source has deleted a topic.
func (c *Client) deleted(name string, err error) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return errors.Is(err, kerr.UnknownTopicOrPartition) && c.absent.deleted(name, time.Now())
}

// Topics implements move.Cluster.
func (c *Client) Topics(names []string) (map[string]move.Topic, error) {
	described, _, err := c.metadata(names, false)
	if err != nil {
		return nil, err
	}
	topics, byLeader := map[string]move.Topic{}, map[int32][]move.Partition{}
	for name, t := range described {
		topics[name] = move.Topic{ID: t.TopicID, Logs: make([]move.Log, len(t.Partitions)), Err: c.failure("describe", name, t.ErrorCode)}
		for _, p := range t.Partitions {
			if t.ErrorCode == 0 {
				byLeader[p.Leader] = append(byLeader[p.Leader], move.Partition{Topic: name, Index: p.Partition})
			}
		}
	}
	for leader, partitions := range byLeader {
		// In this order, no offset can be above the next one.
		starts := c.offsets(leader, partitions, consumerID, earliest)
		stables := c.offsets(leader, partitions, consumerID, latest)
		ends := c.offsets(leader, partitions, debuggerID, latest)
		for _, p := range partitions {
			t := topics[p.Topic]
			t.Logs[p.Index] = move.Log{Start: starts[p].offset, Stable: stables[p].offset, End: ends[p].offset}
			t.Err = cmp.Or(t.Err, starts[p].err, stables[p].err, ends[p].err)
			topics[p.Topic] = t
		}
	}
	return topics, nil
}

type listed struct {
	offset int64
	err    error
}

// offsets returns an entry for each partition. A consumer lists with read_committed.
func (c *Client) offsets(leader int32, partitions []move.Partition, replicaID int32, timestamp int64) map[move.Partition]listed {
	req := kmsg.NewPtrListOffsetsRequest()
	if req.ReplicaID = replicaID; replicaID == consumerID {
		req.IsolationLevel = 1
	}
	for i, p := range partitions {
		if i == 0 || partitions[i-1].Topic != p.Topic {
			req.Topics = append(req.Topics, kmsg.ListOffsetsRequestTopic{Topic: p.Topic})
		}
		// A follower would answer a debugger, too. The epoch prevents that.
		t := &req.Topics[len(req.Topics)-1]
		t.Partitions = append(t.Partitions,
			kmsg.ListOffsetsRequestTopicPartition{Partition: p.Index, CurrentLeaderEpoch: c.route(p).epoch, Timestamp: timestamp})
	}
	resp, err := call[*kmsg.ListOffsetsResponse](c, leader, readTimeout, req)
	found := map[move.Partition]listed{}
	if err == nil {
		for _, t := range resp.Topics {
			for _, answer := range t.Partitions {
				p := move.Partition{Topic: t.Topic, Index: answer.Partition}
				found[p] = listed{answer.Offset, c.failure("list the offsets of", p, answer.ErrorCode)}
			}
		}
	}
	for _, p := range partitions {
		if answer, ok := found[p]; !ok || answer.offset < 0 {
			found[p] = listed{err: cmp.Or(err, answer.err, c.lacks(p))}
		}
	}
	return found
}

// Fetch implements move.Cluster. It retries, because a quota or a read from the bucket causes
// empty responses.
func (c *Client) Fetch(p move.Partition, offset int64) (got *kmsg.FetchResponseTopicPartition, _ error) {
	retry := loopback.RetryPolicy{Pause: 200 * time.Millisecond, Timeout: readTimeout,
		Retriable: func(err error) bool { return !move.Refused(err) && !errors.Is(err, kerr.OffsetOutOfRange) }}
	err := retry.Do(c.ctx, func() (err error) {
		if got, err = c.fetchOnce(p, offset); err != nil {
			_, _, _ = c.metadata([]string{p.Topic}, false) // if this fails, so does the next attempt
		}
		return err
	})
	return got, err
}

func (c *Client) fetchOnce(p move.Partition, offset int64) (*kmsg.FetchResponseTopicPartition, error) {
	to, req, part := c.route(p), kmsg.NewPtrFetchRequest(), kmsg.NewFetchRequestTopicPartition()
	part.Partition, part.FetchOffset, part.PartitionMaxBytes = p.Index, offset, fetchBytes
	req.IsolationLevel, req.MinBytes, req.MaxBytes, req.MaxWaitMillis = 1, 1, fetchBytes, 1000
	req.Topics = []kmsg.FetchRequestTopic{{Topic: p.Topic, TopicID: to.topicID, Partitions: []kmsg.FetchRequestTopicPartition{part}}}
	resp, err := call[*kmsg.FetchResponse](c, to.leader, readTimeout, req)
	if err != nil {
		return nil, err
	}
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return nil, c.lacks(p)
	}
	got := &resp.Topics[0].Partitions[0]
	if got.ErrorCode == 0 && len(got.RecordBatches) == 0 {
		return nil, c.lacks(p)
	}
	return got, c.failure("read", p, got.ErrorCode)
}

// Properties implements move.Cluster.
func (c *Client) Properties(names []string) (map[string]move.Properties, error) {
	return c.propertiesAt(anyBroker, names, move.PropertyNames)
}

// BlockProperties is Properties for only those of move.Block.
func (c *Client) BlockProperties(names []string) (map[string]move.Properties, error) {
	return c.propertiesAt(anyBroker, names, blockNames)
}

var blockNames = slices.Sorted(maps.Keys(move.Block))

// propertiesAt also returns the other topics if it fails for some.
func (c *Client) propertiesAt(broker int32, topics, properties []string) (map[string]move.Properties, error) {
	req := &kmsg.DescribeConfigsRequest{IncludeSynonyms: true}
	for _, name := range topics {
		req.Resources = append(req.Resources,
			kmsg.DescribeConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: name, ConfigNames: properties})
	}
	resp, err := call[*kmsg.DescribeConfigsResponse](c, broker, readTimeout, req)
	if err != nil {
		return nil, err
	}
	all := map[string]move.Properties{}
	for _, t := range resp.Resources {
		err = cmp.Or(err, c.failure("describe the properties of", t.ResourceName, t.ErrorCode))
		found := move.Properties{}
		for _, config := range t.Configs {
			p := move.Property{Value: loopback.Text(config.Value), Own: config.Source == kmsg.ConfigSourceDynamicTopicConfig}
			for _, synonym := range config.ConfigSynonyms { // by precedence
				if synonym.Source != kmsg.ConfigSourceDynamicTopicConfig {
					p.Inherited = cmp.Or(p.Inherited, loopback.Text(synonym.Value))
				}
			}
			if plainValue.MatchString(p.Value) {
				found[config.Name] = p
			}
		}
		if found[move.SizeProperty].Value != "" {
			all[t.ResourceName] = found
		}
	}
	for _, name := range topics {
		if all[name] == nil && err == nil {
			err = c.lacks("the properties of " + name)
		}
	}
	return all, err
}

// plainValue matches all valid values of move.PropertyNames. The controller stores some of them,
// and operators paste those into a shell.
var plainValue = regexp.MustCompile(`^[\w, -]{0,64}$`)

// Blocked implements move.Source. A broker that is down reads the properties before it leads again.
func (c *Client) Blocked(names []string) (some, all bool, _ error) {
	topics, running, err := c.metadata(names, false)
	if err != nil {
		return false, false, err
	}
	all = true
	byBroker := map[int32][]string{}
	for name, t := range topics {
		// A topic without a running replica is not known to be blocked. If the source has deleted
		// it, it must not keep the others from being unblocked.
		asked := false
		for _, p := range t.Partitions {
			for _, broker := range p.Replicas {
				if running[broker] {
					byBroker[broker], asked = append(byBroker[broker], name), true
				}
			}
		}
		if err := c.failure("describe", name, t.ErrorCode); !asked && err != nil && !c.deleted(name, err) {
			return false, false, err
		}
		all = all && asked
	}
	for broker, names := range byBroker {
		names = slices.Compact(names)
		properties, err := c.propertiesAt(broker, names, blockNames)
		if err != nil {
			return false, false, err
		}
		for _, name := range names {
			some, all = some || properties[name].Blocked(), all && properties[name].Blocked()
		}
	}
	return some, all, nil
}
