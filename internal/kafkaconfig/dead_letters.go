package kafkaconfig

import (
	"strings"

	"tidewater/internal/topicconfig"
)

// The properties for the dead letters of share groups (KIP-1191). The first three are those of a
// group, and the others those of the cluster.
const (
	DeadLetterTopic = "errors.deadletterqueue.topic.name"
	DeadLetterCopy  = "errors.deadletterqueue.copy.record.enable"
	// DeadLetterUser has the user with whose rights the letters are written, in JSON.
	DeadLetterUser = "tidewater.deadletterqueue.user"

	DeadLetterCreate = "errors.deadletterqueue.auto.create.topics.enable"
	DeadLetterPrefix = "errors.deadletterqueue.topic.name.prefix"
)

func deadLetterProperties() []Definition {
	topic := Definition{Type: topicconfig.String, Allowed: "a topic whose name does not begin with __, or no value",
		check: func(v string) bool { return !strings.HasPrefix(v, "__") }}
	return []Definition{
		topic.named(DeadLetterTopic, "", "The topic that gets a dead letter for each record that this share group rejects, or gets too often."),
		boolean().named(DeadLetterCopy, "false", "Whether a dead letter of this share group has the key and the value of its record."),
		anyText(topicconfig.String, "any text").named(DeadLetterUser, "",
			"The user who named the dead-letter topic, and with whose rights the letters are written. "+
				"The broker sets it, and ignores the value in a request."),
	}
}
