package kafkaconfig

import (
	"maps"
	"slices"

	"tidewater/internal/topicconfig"
)

// CheckBroker returns what is wrong with properties of a broker: those of this package, and those
// from which topics get their defaults.
func CheckBroker(properties map[string]string) []topicconfig.Fault {
	_, faults := topicconfig.BrokerDefaults(properties)
	faults = append(faults, Broker(properties).Faults()...)
	faults = append(faults, UploadFaults(properties)...)
	for _, name := range slices.Sorted(maps.Keys(properties)) {
		ofTopics := slices.ContainsFunc(topicconfig.Definitions(), func(d topicconfig.Definition) bool { return hasSynonym(d, name) })
		_, ofUploads := Uploads().Find(name)
		if _, ok := Brokers().Find(name); !ok && !ofTopics && !ofUploads {
			faults = append(faults, topicconfig.Fault{Name: name,
				Reason: "cannot be set by its Kafka name; see docs/operations/from-kafka.md for the name in Tidewater"})
		}
	}
	return faults
}

func hasSynonym(d topicconfig.Definition, name string) bool {
	return slices.ContainsFunc(d.Synonyms, func(s topicconfig.Synonym) bool { return s.Name == name })
}
