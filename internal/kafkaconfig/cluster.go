package kafkaconfig

import (
	"math"
	"path"
	"slices"
	"sync"
	"time"

	"tidewater/internal/topicconfig"
)

// The properties of Cluster.
const (
	AutoCreateTopics  = "auto.create.topics.enable"
	BalanceEnable     = "tidewater.balance.enable"
	DeleteGrace       = "tidewater.delete.grace.ms"
	RestoreWindow     = "tidewater.restore.window.ms"
	TableTopics       = "tidewater.iceberg.topics"
	TopicsSetAside    = "tidewater.topics.set.aside"
	OffsetsRetention  = "offsets.retention.minutes"
	ProducerExpiry    = "producer.id.expiration.ms"
	ReplicationFactor = "default.replication.factor"
)

// Cluster are the properties that hold for the cluster as a whole. They are set as the default of
// all brokers: 'tidewater cluster properties', or kafka-configs.sh --entity-type brokers
// --entity-default.
func Cluster() Table { return clusterTable() }

var clusterTable = sync.OnceValue(func() Table {
	const inherited = " A restore or promote sets it to the value of the old cluster."
	millis := number(topicconfig.Long, 0, math.MaxInt64)
	return table(
		boolean().named(AutoCreateTopics, "false", "Whether a topic is created when a client first uses it. "+
			"While this is not set, each broker follows its setting auto-create-topics."),
		boolean().named(BalanceEnable, "true", "Whether replicas and preferred leaders are moved to even out the load of the brokers. "+
			"Replicas of brokers that are lost or leave the cluster are replaced in either case."),
		millis.named(DeleteGrace, "0", "The least delete-grace of all brokers, in milliseconds."+inherited),
		millis.named(RestoreWindow, "0", "The least restore-window of all brokers, in milliseconds."+inherited),
		integer(0).named(OffsetsRetention, "0", "The least time for which all brokers keep the offsets of a group without members, in minutes."+inherited),
		integer(0).named(ProducerExpiry, "0", "The least time for which all partitions remember an idle producer, in milliseconds."+inherited),
		number(topicconfig.Int, 0, math.MaxInt16).named(ReplicationFactor, "0", "How many replicas a topic gets that is created without a replication factor; "+
			"0 leaves that to default-replication-factor. If there are too few brokers, the topic gets the other replicas when brokers join."+inherited),
		Definition{Type: topicconfig.List, Allowed: "a comma-separated list of names, in which * stands for any text", check: validPatterns}.named(
			TableTopics, "",
			"New topics with these names are tiered, keep their records for ever, and get a table in mode auto, unless their creator sets these properties. "+
				"It does not apply to compacted topics, nor to names that begin with _ or end with -changelog or -repartition."),
		boolean().named(DeadLetterCreate, "false", "Whether a missing dead-letter topic of a share group is created, if the user who named it may do so."),
		anyText(topicconfig.String, "any text").named(DeadLetterPrefix, "dlq.",
			"How the names of the dead-letter topics of share groups must begin. Without a value, any name is allowed."),
		Definition{Type: topicconfig.List, Allowed: "a comma-separated list of topics", check: func(string) bool { return true }}.named(TopicsSetAside, "",
			"Topics that a restore or promote has left in the bucket because they are damaged or still have to be copied. "+
				"Clients cannot create topics with these names."),
	)
})

func validPatterns(list string) bool {
	return !slices.ContainsFunc(topicconfig.SplitList(list), func(pattern string) bool {
		_, err := path.Match(pattern, "")
		return err != nil
	})
}

// ClusterSettings are the typed values of Cluster. Numbers that are not set are 0.
type ClusterSettings struct {
	Balance                                      bool
	DeleteGrace, RestoreWindow, OffsetsRetention time.Duration
	ProducerExpiry                               time.Duration
	ReplicationFactor                            int16
	SetAside                                     []string
	// TableTopics are patterns for path.Match.
	TableTopics []string

	DeadLetterCreate bool
	DeadLetterPrefix string

	autoCreate, autoCreateSet bool
}

// CreatesTopics reports whether a topic is created at its first use. own is the broker's setting.
func (s ClusterSettings) CreatesTopics(own bool) bool { return s.autoCreate || own && !s.autoCreateSet }

// ParseCluster returns the settings in the default properties of all brokers. An invalid value
// counts as not set.
func ParseCluster(props map[string]string) ClusterSettings {
	text := func(name string) string { return clusterTable().must(name).text(props) }
	return ClusterSettings{
		Balance:           topicconfig.BoolText(text(BalanceEnable)) == "true",
		DeleteGrace:       millis(parse(text(DeleteGrace))),
		RestoreWindow:     millis(parse(text(RestoreWindow))),
		OffsetsRetention:  millis(parse(text(OffsetsRetention)) * time.Minute.Milliseconds()),
		ProducerExpiry:    millis(parse(text(ProducerExpiry))),
		ReplicationFactor: int16(parse(text(ReplicationFactor))),
		TableTopics:       topicconfig.SplitList(text(TableTopics)),
		DeadLetterCreate:  topicconfig.BoolText(text(DeadLetterCreate)) == "true",
		DeadLetterPrefix:  text(DeadLetterPrefix),
		SetAside:          topicconfig.SplitList(text(TopicsSetAside)),
		autoCreate:        topicconfig.BoolText(text(AutoCreateTopics)) == "true",
		autoCreateSet:     props[AutoCreateTopics] != "",
	}
}

// ClusterFaults says what is wrong with the values of Cluster.
func ClusterFaults(props map[string]string) []topicconfig.Fault {
	return clusterTable().faults(clusterTable().own(props))
}
