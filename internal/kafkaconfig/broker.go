package kafkaconfig

import (
	"math"
	"sync"
	"time"

	"tidewater/internal/topicconfig"
)

// Broker holds the Kafka properties that are set on a broker. Missing properties have their
// defaults, and properties that are not in Brokers are ignored.
type Broker map[string]string

// Brokers returns the broker properties that are known by their Kafka names. It omits those that
// set topic defaults, which belong to package topicconfig.
func Brokers() Table { return brokers() }

// The properties of GSSAPI. Each takes precedence over the setting with dashes in place of dots.
// broker/access checks their values.
const (
	KerberosService = "sasl.kerberos.service.name"
	KerberosRules   = "sasl.kerberos.principal.to.local.rules"
)

var brokers = sync.OnceValue(func() Table {
	return table(append(append(streamsBrokers(), shareBrokers()...),
		integer(1).named("max.connections", "20000",
			"The maximum number of client connections. It is never more than three quarters of the files that the process may open. "+
				"The default is at most 4,096 for each GiB of the setting memory."),
		integer(1).named("max.connections.per.ip", "2147483647", "The maximum number of client connections from one address."),
		anyText(topicconfig.String, "a name").named(KerberosService, "kafka", "The first part of the broker's Kerberos principal."),
		anyText(topicconfig.List, "a list of rules").named(KerberosRules, "DEFAULT", "The rules that map a Kerberos principal to a user."),
		integer(0).named("group.initial.rebalance.delay.ms", "3000", "How long a new classic group waits for more members."),
		integer(0).named("group.min.session.timeout.ms", "6000", "The shortest session timeout that a member of a classic group can request."),
		integer(0).named("group.max.session.timeout.ms", "1800000", "The longest session timeout that a member of a classic group can request."),
		integer(1).named("group.max.size", "10000", "The maximum number of members of a classic group."),
		integer(1).named("group.consumer.max.size", "10000", "The maximum number of members of a group of the consumer protocol."),
		integer(1).named("offsets.retention.minutes", "10080", "How long a group's offsets are kept after its last member left."),
		number(topicconfig.Long, 1, math.MaxInt64).named("offsets.retention.check.interval.ms", "600000", "How often the broker looks for expired offsets."),
		integer(1).named("producer.id.expiration.ms", "86400000",
			"How long a partition remembers an idle producer. A batch that is retried for longer can be stored twice."),
		integer(1).named("offset.metadata.max.bytes", "4096", "The maximum length of the metadata text of a committed offset."),
		integer(1).named("group.consumer.session.timeout.ms", "45000",
			"How long a member of a group of the consumer protocol can go without a heartbeat before it is removed."),
		integer(1).named("group.consumer.min.session.timeout.ms", "45000", "The shortest consumer.session.timeout.ms that a group can have."),
		integer(1).named("group.consumer.max.session.timeout.ms", "60000", "The longest consumer.session.timeout.ms that a group can have."),
		integer(1).named("group.consumer.heartbeat.interval.ms", "5000",
			"How often members of groups of the consumer protocol send heartbeats."),
		integer(1).named("group.consumer.min.heartbeat.interval.ms", "5000", "The shortest consumer.heartbeat.interval.ms that a group can have."),
		integer(1).named("group.consumer.max.heartbeat.interval.ms", "15000", "The longest consumer.heartbeat.interval.ms that a group can have."),
	)...)
})

// Faults says what is wrong with the values of Brokers, alone and together.
func (b Broker) Faults() []topicconfig.Fault {
	faults := brokers().faults(brokers().own(b))
	if least, most := "group.min.session.timeout.ms", "group.max.session.timeout.ms"; len(faults) == 0 && b.Int(least) > b.Int(most) {
		faults = append(faults, topicconfig.Fault{Name: least, Value: b.Text(least), Reason: "is above " + most, Allowed: b.Text(most) + " or less"})
	}
	if len(faults) > 0 {
		return faults
	}
	return Group{Broker: b}.Faults() // what a group has without properties of its own
}

// Text is the value of a property of Brokers.
func (b Broker) Text(name string) string { return brokers().must(name).text(b) }

// Int is the value of a property that is a number.
func (b Broker) Int(name string) int64 { return parse(b.Text(name)) }

// Millis is the value of a property in milliseconds.
func (b Broker) Millis(name string) time.Duration { return millis(b.Int(name)) }
