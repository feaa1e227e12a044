package kafka

import (
	"net"
	"strconv"
	"strings"

	"tidewater/broker/cluster"
	"tidewater/broker/coordinator/group"
	"tidewater/internal/kafkaconfig"
	"tidewater/internal/topicconfig"
)

// BrokerSettings are the settings that a broker has started with, as far as Kafka has them, too.
type BrokerSettings struct {
	Node int32
	Rack string
	// Listeners are the addresses that the broker has registered for clients.
	Listeners []cluster.Listener
	DataDirs  []string
	// AutoCreateTopics creates a topic when a client asks for it. The default is false.
	AutoCreateTopics bool
	// Partitions and ReplicationFactor are for topics that do not specify them. Those that are set
	// are not the defaults.
	Partitions                          int32
	ReplicationFactor                   int16
	PartitionsSet, ReplicationFactorSet bool
	// Properties are those that are set under Kafka's names.
	Properties map[string]string
}

// Configs returns the settings under Kafka's names, for clients and tools that ask a broker: how
// topics are created, and what holds for a topic without its own settings. What Kafka has and this
// broker does not is left out.
func (s *BrokerSettings) Configs() []BrokerConfig {
	var out []BrokerConfig
	add := func(name string, t topicconfig.Type, value string, isDefault bool, doc string) {
		out = append(out, BrokerConfig{Name: name, Type: t, Value: value, Default: isDefault, Doc: doc})
	}
	number := func(name string, n int, isDefault bool, doc string) {
		add(name, topicconfig.Int, strconv.Itoa(n), isDefault, doc)
	}
	number("node.id", int(s.Node), false, "The broker's id in its cluster (node-id).")
	number("broker.id", int(s.Node), false, "The same as node.id.")
	if s.Rack != "" {
		add("broker.rack", topicconfig.String, s.Rack, false, "Where the broker stands (rack).")
	}
	if addresses := s.listeners(); addresses != "" {
		add("advertised.listeners", topicconfig.String, addresses, false, "Where clients reach the broker (kafka-advertised, kafka-listeners).")
	}
	add("log.dirs", topicconfig.List, strings.Join(s.DataDirs, ","), false, "The data directories (data-dir, more-data-dirs).")
	add("auto.create.topics.enable", topicconfig.Bool, strconv.FormatBool(s.AutoCreateTopics), !s.AutoCreateTopics,
		"Whether a topic is made when it is asked for (auto-create-topics).")
	add("delete.topic.enable", topicconfig.Bool, "true", true, "Topics can be deleted.")
	number("num.partitions", int(s.Partitions), !s.PartitionsSet,
		"Partitions of a topic that is created without saying how many (default-partitions).")
	number("default.replication.factor", int(s.ReplicationFactor), !s.ReplicationFactorSet,
		"Replicas of a topic that is created without saying how many (default-replication-factor).")
	for _, topic := range []string{"offsets.topic", "transaction.state.log"} {
		number(topic+".num.partitions", group.PartitionsDefault, true, "Partitions of the internal topic.")
		number(topic+".replication.factor", int(s.ReplicationFactor), true, "Replicas of the internal topic.")
	}
	out = append(out, s.known()...)
	return append(out, s.defaultsOfTopics()...)
}

// listeners lists the addresses for clients as Kafka writes them: NAME://HOST:PORT, separated by
// commas.
func (s *BrokerSettings) listeners() string {
	var all []string
	for _, l := range s.Listeners {
		all = append(all, strings.ToUpper(l.Name)+"://"+net.JoinHostPort(l.Host, strconv.Itoa(int(l.Port))))
	}
	return strings.Join(all, ",")
}

// known are the properties that have the same name in Kafka.
func (s *BrokerSettings) known() []BrokerConfig {
	var out []BrokerConfig
	for _, d := range kafkaconfig.Brokers() {
		text := kafkaconfig.Broker(s.Properties).Text(d.Name)
		out = append(out, BrokerConfig{Name: d.Name, Value: text, Default: text == d.Default, Type: d.Type, Doc: d.Doc})
	}
	for _, d := range kafkaconfig.Uploads() {
		text := kafkaconfig.UploadText(d.Name, s.Properties)
		out = append(out, BrokerConfig{Name: d.Name, Value: text, Default: text == d.Default, Dynamic: true, Type: d.Type, Doc: d.Doc})
	}
	// Tools read a property before they change it. Kafka lists a throttle only while it is set.
	for _, d := range kafkaconfig.Idle() {
		if !kafkaconfig.IsThrottle(&d) {
			out = append(out, BrokerConfig{Name: d.Name, Value: d.Default, Default: true, Dynamic: true, Type: d.Type, Doc: d.Doc})
		}
	}
	return out
}

// defaultsOfTopics are the broker properties from which topics get their defaults: those that are
// set, and where none is, the first.
func (s *BrokerSettings) defaultsOfTopics() []BrokerConfig {
	var out []BrokerConfig
	for _, d := range topicconfig.Definitions() {
		set := false
		for _, y := range d.Synonyms {
			if value, ok := s.Properties[y.Name]; ok {
				out, set = append(out, BrokerConfig{Name: y.Name, Type: d.Type, Value: value, Dynamic: true, Doc: d.Doc}), true
			}
		}
		if !set && len(d.Synonyms) > 0 && d.Synonyms[0].Scale == 1 {
			out = append(out, BrokerConfig{Name: d.Synonyms[0].Name, Type: d.Type, Value: d.Default, Default: true, Dynamic: true, Doc: d.Doc})
		}
	}
	return out
}
