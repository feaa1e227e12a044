package proxy

import (
	_ "embed"
	"encoding/json"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"

	"go.yaml.in/yaml/v3"

	"tidewater/proxy/format"
	"tidewater/proxy/internal/consumer"
	"tidewater/proxy/internal/fault"
)

// route is one operation of openapi.yaml. do returns the body of the answer; see exchange.write.
type route struct {
	method, path, operation string
	do                      func(*exchange) (any, error)
}

func routes() []route {
	const (
		partition = "/topics/{topic}/partitions/{partition}"
		instance  = "/consumers/{group}/instances/{instance}"
		topic     = "/v3/clusters/{cluster}/topics/{topic}"
	)
	return []route{
		{"GET", "/", "getRoot", func(*exchange) (any, error) { return struct{}{}, nil }},
		{"GET", "/openapi.json", "getOpenAPI", (*exchange).getOpenAPI},

		{"GET", "/brokers", "listBrokers", listing((*exchange).listBrokers)},
		{"GET", "/topics", "listTopics", listing((*exchange).listTopics)},
		{"GET", "/topics/{topic}", "getTopic", listing((*exchange).getTopic)},
		{"POST", "/topics/{topic}", "produce", (*exchange).produce},
		{"GET", "/topics/{topic}/partitions", "listPartitions", listing((*exchange).listPartitions)},
		{"GET", partition, "getPartition", listing((*exchange).getPartition)},
		{"POST", partition, "produceToPartition", (*exchange).produce},
		{"GET", partition + "/offsets", "getOffsets", listing((*exchange).getOffsets)},
		{"GET", partition + "/records", "readPartition", (*exchange).readPartition},

		{"POST", "/consumers/{group}", "createConsumer", (*exchange).createConsumer},
		{"DELETE", instance, "deleteConsumer", calling(consumer.Delete)},
		{"POST", instance + "/subscription", "subscribe", calling(consumer.Subscribe)},
		{"GET", instance + "/subscription", "getSubscription", calling(consumer.Subscription)},
		{"DELETE", instance + "/subscription", "unsubscribe", calling(consumer.Unsubscribe)},
		{"POST", instance + "/assignments", "assign", calling(consumer.Assign)},
		{"GET", instance + "/assignments", "getAssignment", listing(calling(consumer.Assignment))},
		{"POST", instance + "/positions", "seek", calling(consumer.Seek)},
		{"POST", instance + "/positions/beginning", "seekToBeginning", calling(consumer.SeekBeginning)},
		{"POST", instance + "/positions/end", "seekToEnd", calling(consumer.SeekEnd)},
		{"POST", instance + "/offsets", "commit", calling(consumer.Commit)},
		{"GET", instance + "/offsets", "getCommitted", listing(calling(consumer.Committed))},
		{"GET", instance + "/records", "poll", (*exchange).poll},

		{"GET", "/v3/clusters", "listClusters", (*exchange).listClusters},
		{"GET", "/v3/clusters/{cluster}", "getCluster", inCluster((*cluster).get)},
		{"GET", "/v3/clusters/{cluster}/topics", "listTopicsV3", listing(inCluster((*cluster).listTopics))},
		{"POST", "/v3/clusters/{cluster}/topics", "createTopic", inCluster((*cluster).createTopic)},
		{"GET", topic, "getTopicV3", inCluster((*cluster).getTopic)},
		{"PATCH", topic, "addPartitions", inCluster((*cluster).addPartitions)},
		{"DELETE", topic, "deleteTopic", inCluster((*cluster).deleteTopic)},
		{"GET", topic + "/configs", "listConfigs", listing(inCluster((*cluster).listConfigs))},
		{"POST", topic + "/configs:alter", "alterConfigs", inCluster((*cluster).alterConfigs)},
		{"GET", topic + "/configs/{name}", "getConfig", listing(inCluster((*cluster).getConfig))},
		{"PUT", topic + "/configs/{name}", "setConfig", inCluster((*cluster).setConfig)},
		{"DELETE", topic + "/configs/{name}", "resetConfig", inCluster((*cluster).resetConfig)},
		{"POST", topic + "/records", "produceStream", inCluster((*cluster).produceStream)},
	}
}

// parameters are those of each operation's query. A commit always waits, which also serves a client
// that sends async.
var parameters = map[string][]string{
	"readPartition": {"offset", "isolation.level", "timeout", "max_bytes", "count"},
	"poll":          {"timeout", "max_bytes", "count"},
	"commit":        {"async"},
}

// checkUnused refuses a parameter or a body that the route would ignore. Routes that only describe
// the cluster accept them.
func (x *exchange) checkUnused(r route) error {
	reads := r.method == http.MethodGet && strings.HasSuffix(r.path, "/records")
	if r.path == "" || r.method == http.MethodGet && !reads && !strings.HasSuffix(r.path, "/offsets") {
		return nil
	}
	query, err := url.ParseQuery(x.r.URL.RawQuery)
	if err != nil {
		return fault.New(fault.Malformed, "the query is invalid: %.200v", err)
	}
	for name, values := range query {
		if len(values) > 1 || !slices.Contains(parameters[r.operation], name) {
			return fault.New(fault.Malformed, "the parameter %.100q is unknown or repeated; /openapi.json lists those of this request", name)
		}
	}
	if !reads && r.method != http.MethodDelete {
		return nil
	}
	// Some clients send an empty object with each request. A poll reserves its own memory.
	err = x.decode(&struct{}{})
	x.memory.Release()
	x.memory = nil
	return err
}

// listing reserves memory for an answer whose size depends on the cluster.
func listing(do func(*exchange) (any, error)) func(*exchange) (any, error) {
	return func(x *exchange) (any, error) {
		if err := x.reserve(listingBytes, 0); err != nil {
			return nil, err
		}
		return do(x)
	}
}

//go:embed openapi.yaml
var openAPIText []byte

// openAPI returns the document as JSON.
var openAPI = sync.OnceValues(func() (format.JSON, error) {
	var document any
	if err := yaml.Unmarshal(openAPIText, &document); err != nil {
		return nil, err
	}
	return json.Marshal(document)
})

func (x *exchange) getOpenAPI() (any, error) {
	x.media = mediaJSON
	return openAPI()
}
