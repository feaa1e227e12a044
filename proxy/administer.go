package proxy

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/loopback"
	"tidewater/proxy/format"
	"tidewater/proxy/internal/client"
	"tidewater/proxy/internal/fault"
)

// changeTimeoutMs is how long the controller may take for a change.
const changeTimeoutMs = 15_000

// inV3 returns an error with its code in version 3.
func inV3(e *fault.Error) *fault.Error {
	other := *e
	switch {
	case e.Code == fault.NoTopic || e.Code == fault.NoPartition:
		other.Code = 40403
	case e.Code.Status() == http.StatusUnprocessableEntity:
		other.Code = fault.Malformed
	}
	return &other
}

// cluster is a request of version 3.
type cluster struct {
	*exchange
	id         string
	controller int32
}

func (x *exchange) cluster() (*cluster, error) {
	resp, err := x.kafka.Metadata(x.ctx)
	if err != nil {
		return nil, err
	}
	return &cluster{x, loopback.Text(resp.ClusterID), resp.ControllerID}, nil
}

// inCluster checks the cluster's id in the path.
func inCluster(do func(*cluster) (any, error)) func(*exchange) (any, error) {
	return func(x *exchange) (any, error) {
		c, err := x.cluster()
		if err != nil {
			return nil, err
		}
		if x.r.PathValue("cluster") != c.id {
			return nil, fault.New(fault.NotFound, "this cluster has the id %s", c.id)
		}
		return do(c)
	}
}

// object is a resource or a list in an answer.
type object map[string]any

func (c *cluster) link(path string) string { return c.url("/v3/clusters/" + c.id + path) }

// resource returns the fields that all resources have, and a link for each relation. Generated
// clients require these links, also those that this proxy does not serve.
func (c *cluster) resource(kind, path, name string, relations map[string]string) object {
	o := object{"kind": kind, "cluster_id": c.id, "metadata": object{"self": c.link(path), "resource_name": "crn:///kafka=" + c.id + name}}
	for field, below := range relations {
		o[field] = object{"related": c.link(path + below)}
	}
	return o
}

func list(kind, self string, data []object) object {
	return object{"kind": kind, "metadata": object{"self": self, "next": nil}, "data": append([]object{}, data...)}
}

func (x *exchange) listClusters() (any, error) {
	c, err := x.cluster()
	if err != nil {
		return nil, err
	}
	return list("KafkaClusterList", x.url("/v3/clusters"), []object{c.describe()}), nil
}

func (c *cluster) get() (any, error) { return c.describe(), nil }

func (c *cluster) describe() object {
	return c.resource("KafkaCluster", "", "", map[string]string{
		"controller": "/brokers/" + strconv.Itoa(int(c.controller)), "acls": "/acls", "brokers": "/brokers", "broker_configs": "/broker-configs",
		"consumer_groups": "/consumer-groups", "topics": "/topics", "partition_reassignments": "/topics/-/partitions/-/reassignment",
	})
}

func (c *cluster) describeTopic(name string, internal bool, partitions, replicas int) object {
	o := c.resource("KafkaTopic", "/topics/"+name, "/topic="+name,
		map[string]string{"partitions": "/partitions", "configs": "/configs", "partition_reassignments": "/partitions/-/reassignment"})
	maps.Copy(o, object{"topic_name": name, "is_internal": internal, "partitions_count": partitions, "replication_factor": replicas})
	return o
}

func (c *cluster) describeExisting(t *client.Topic) object {
	return c.describeTopic(t.Name, t.Internal, len(t.Partitions), len(t.Partitions[0].Replicas))
}

// A topic in a list has listedTopicBytes of fixed text, and repeats its name and the host at most
// listedRepeats times.
const listedTopicBytes, listedRepeats = 768, 6

// topicListBytesMax limits a list of topics: about 60,000 with usual names.
const topicListBytesMax = 64 << 20

// listTopics encodes one topic at a time, because its objects are far larger than their text.
func (c *cluster) listTopics() (any, error) {
	all, err := c.userTopics()
	size := listedTopicBytes
	for _, t := range all {
		size += listedTopicBytes + listedRepeats*(len(t.Name)+len(c.r.Host))
	}
	if size > topicListBytesMax {
		return nil, fault.New(fault.Invalid, "the list of %d topics has more than %d bytes; GET /topics lists their names", len(all), topicListBytesMax)
	}
	if err == nil && size > listingBytes {
		err = c.reserve(int64(size), len(all)*itemBytes)
	}
	if err != nil {
		return nil, err
	}
	c.hold(max(size, listingBytes)) // reserve counts no more than the limit of one client
	text := append(make([]byte, 0, size), `{"data":[`...)
	for i, t := range all {
		if i > 0 {
			text = append(text, ',')
		}
		one, _ := json.Marshal(c.describeExisting(t)) // it has only texts and numbers
		text = append(text, one...)
	}
	self, _ := json.Marshal(c.link("/topics"))
	return format.JSON(fmt.Appendf(text, `],"kind":"KafkaTopicList","metadata":{"next":null,"self":%s}}`, self)), nil
}

func (c *cluster) getTopic() (any, error) {
	t, err := c.topic(false)
	if err != nil {
		return nil, err
	}
	return c.describeExisting(t), nil
}

// property is a topic's property in a body.
type property struct {
	Name      string  `json:"name"`
	Value     *string `json:"value"`
	Operation string  `json:"operation"`
}

func (c *cluster) createTopic() (any, error) {
	var r struct {
		Name        string `json:"topic_name"`
		Partitions  *int32 `json:"partitions_count"`
		Replicas    *int16 `json:"replication_factor"`
		Assignments []struct {
			Partition int32   `json:"partition_id"`
			Brokers   []int32 `json:"broker_ids"`
		} `json:"replicas_assignments"`
		Configs      []property `json:"configs"`
		ValidateOnly bool       `json:"validate_only"`
	}
	if err := c.decode(&r); err != nil {
		return nil, err
	}
	asked := kmsg.CreateTopicsRequestTopic{
		Topic: r.Name, NumPartitions: *cmp.Or(r.Partitions, new(int32(-1))), ReplicationFactor: *cmp.Or(r.Replicas, new(int16(-1))),
	}
	for _, a := range r.Assignments {
		asked.ReplicaAssignment = append(asked.ReplicaAssignment, kmsg.CreateTopicsRequestTopicReplicaAssignment{Partition: a.Partition, Replicas: a.Brokers})
	}
	for _, p := range r.Configs {
		if p.Operation != "" && p.Operation != "SET" {
			return nil, fault.New(fault.Invalid, "property %.100q: a new topic takes only the operation SET", p.Name)
		}
		asked.Configs = append(asked.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: p.Name, Value: p.Value})
	}
	got, err := c.kafka.Loopback.CreateTopic(c.ctx, asked, changeTimeoutMs*time.Millisecond, r.ValidateOnly)
	if err != nil {
		e := fault.Of(err)
		if e.Code == fault.NoTopic {
			e.Code = fault.BadRequest // the name is invalid
		}
		return nil, e
	}
	if !r.ValidateOnly {
		c.status = http.StatusCreated
		c.w.Header().Set("Location", c.link("/topics/"+r.Name))
	}
	return c.describeTopic(r.Name, false, int(got.NumPartitions), int(got.ReplicationFactor)), nil
}

func (c *cluster) addPartitions() (any, error) {
	var r struct {
		Partitions int32 `json:"partitions_count"`
	}
	if err := c.decode(&r); err != nil {
		return nil, err
	}
	t, err := c.topic(false)
	if err != nil {
		return nil, err
	}
	replicas := len(t.Partitions[0].Replicas)
	t.KeepOnlyLeaders()
	resp, err := client.Call[*kmsg.CreatePartitionsResponse](c.ctx, c.kafka,
		&kmsg.CreatePartitionsRequest{Version: 3, Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: t.Name, Count: r.Partitions}},
			TimeoutMillis: changeTimeoutMs})
	if err == nil {
		err = loopback.CodeError("topic "+t.Name, resp.Topics[0].ErrorCode, resp.Topics[0].ErrorMessage)
	}
	return c.describeTopic(t.Name, t.Internal, int(r.Partitions), replicas), err
}

// deleteTopic and alter do not look the topic up first, so that the audit log has refused attempts.
func (c *cluster) deleteTopic() (any, error) {
	name := c.r.PathValue("topic")
	resp, err := client.Call[*kmsg.DeleteTopicsResponse](c.ctx, c.kafka,
		&kmsg.DeleteTopicsRequest{Version: 5, TopicNames: []string{name}, TimeoutMillis: changeTimeoutMs})
	if err != nil {
		return nil, err
	}
	return nil, loopback.CodeError("topic "+name, resp.Topics[0].ErrorCode, resp.Topics[0].ErrorMessage)
}

func (c *cluster) describeConfig(p kmsg.DescribeConfigsResponseResourceConfig) object {
	topic, synonyms := c.r.PathValue("topic"), []object{}
	for _, s := range p.ConfigSynonyms {
		synonyms = append(synonyms, object{"name": s.Name, "value": s.Value, "source": s.Source.String()})
	}
	o := c.resource("KafkaTopicConfig", "/topics/"+topic+"/configs/"+url.PathEscape(p.Name), "/topic="+topic+"/config="+p.Name, nil)
	maps.Copy(o, object{
		"topic_name": topic, "name": p.Name, "value": p.Value, "is_default": p.Source == kmsg.ConfigSourceDefaultConfig, "is_read_only": p.ReadOnly,
		"is_sensitive": p.IsSensitive, "source": p.Source.String(), "synonyms": synonyms,
	})
	return o
}

func (c *cluster) listConfigs() (any, error) {
	all, err := c.configs(c.r.PathValue("topic"))
	var data []object
	for _, p := range all {
		data = append(data, c.describeConfig(p))
	}
	return list("KafkaTopicConfigList", c.link("/topics/"+c.r.PathValue("topic")+"/configs"), data), err
}

func (c *cluster) getConfig() (any, error) {
	all, err := c.configs(c.r.PathValue("topic"))
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(all, func(p kmsg.DescribeConfigsResponseResourceConfig) bool { return p.Name == c.r.PathValue("name") })
	if i < 0 {
		return nil, fault.New(fault.NotFound, "topics have no property %.100q", c.r.PathValue("name"))
	}
	return c.describeConfig(all[i]), nil
}

func (c *cluster) setConfig() (any, error) {
	var p struct {
		Value *string `json:"value"`
	}
	if err := c.decode(&p); err != nil {
		return nil, err
	}
	return nil, c.alter([]property{{Name: c.r.PathValue("name"), Value: p.Value}}, false)
}

func (c *cluster) resetConfig() (any, error) {
	return nil, c.alter([]property{{Name: c.r.PathValue("name"), Operation: "DELETE"}}, false)
}

func (c *cluster) alterConfigs() (any, error) {
	var r struct {
		Data         []property `json:"data"`
		ValidateOnly bool       `json:"validate_only"`
	}
	if err := c.decode(&r); err != nil {
		return nil, err
	}
	if r.Data == nil {
		return nil, fault.New(fault.Invalid, `want the array "data"`)
	}
	return nil, c.alter(r.Data, r.ValidateOnly)
}

func (c *cluster) alter(properties []property, validateOnly bool) error {
	asked := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: c.r.PathValue("topic")}
	for _, p := range properties {
		change := kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: p.Name, Value: p.Value}
		if p.Operation == "DELETE" {
			change.Op = kmsg.IncrementalAlterConfigOpDelete
		} else if p.Operation != "" && p.Operation != "SET" || p.Value == nil {
			return fault.New(fault.Invalid, "property %.100q: want a value, or the operation DELETE", p.Name)
		}
		asked.Configs = append(asked.Configs, change)
	}
	resp, err := client.Call[*kmsg.IncrementalAlterConfigsResponse](c.ctx, c.kafka,
		&kmsg.IncrementalAlterConfigsRequest{Version: 1, Resources: []kmsg.IncrementalAlterConfigsRequestResource{asked}, ValidateOnly: validateOnly})
	if err != nil {
		return err
	}
	return loopback.CodeError("topic "+asked.ResourceName, resp.Resources[0].ErrorCode, resp.Resources[0].ErrorMessage)
}
