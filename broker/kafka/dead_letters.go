package kafka

import (
	"encoding/json"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"tidewater/broker/cluster"
	"tidewater/internal/kafkaconfig"
	"tidewater/internal/topicconfig"
	"tidewater/security/auth"
)

// The dead letters of a share group are written with the rights of the user who named their topic.
// Otherwise a user who may configure a group could write to any topic, and copy the records of
// topics that only the group's members may read. The checks here give an early answer. Package
// deadletters repeats them for each write.

// signDeadLetters checks the dead-letter topic in all properties of a group, and adds the user.
func signDeadLetters(v View, r *request, props map[string]string) error {
	delete(props, kafkaconfig.DeadLetterUser)
	topic := props[kafkaconfig.DeadLetterTopic]
	if topic == "" {
		return nil
	}
	if r.who.ByToken {
		return refuse(kerr.DelegationTokenRequestNotAllowed, "a dead-letter topic would outlive the delegation token: log in as the user")
	}
	// The right comes first, so that the error does not reveal whether the topic exists.
	if err := r.need(auth.Write, auth.Topic, topic); err != nil {
		return err
	}
	if err := CheckDeadLetterTopic(v, topic); err != nil {
		return refuse(kerr.InvalidConfig, err.Error())
	}
	user, err := json.Marshal(DeadLetterUser{r.who.Principal, r.who.Host, r.who.Groups, r.who.ByPassword})
	props[kafkaconfig.DeadLetterUser] = string(user)
	return err
}

// signChangedDeadLetters is signDeadLetters after a change of the named properties only.
func signChangedDeadLetters(v View, r *request, named map[string]bool, props map[string]string) error {
	if named[kafkaconfig.DeadLetterTopic] {
		return signDeadLetters(v, r, props)
	}
	topic := props[kafkaconfig.DeadLetterTopic]
	if topic == "" || !named[kafkaconfig.DeadLetterCopy] || !(kafkaconfig.Group{Own: props}).Bool(kafkaconfig.DeadLetterCopy) {
		return nil
	}
	// With two users, one would choose where the records go or that they are copied, and the other's
	// right to read them would apply.
	var user DeadLetterUser
	if json.Unmarshal([]byte(props[kafkaconfig.DeadLetterUser]), &user) != nil || user.Principal != r.who.Principal {
		return refuse(kerr.InvalidConfig, "another user has named the dead-letter topic: to copy records with your rights, set "+
			kafkaconfig.DeadLetterTopic+" in the same request")
	}
	return signDeadLetters(v, r, props)
}

// DeadLetterUser is the value of the property kafkaconfig.DeadLetterUser. Its fields are those of
// auth.Client.
type DeadLetterUser struct {
	Principal  auth.Principal `json:"principal"`
	Host       string         `json:"host"`
	Groups     []string       `json:"groups,omitempty"`
	ByPassword bool           `json:"password,omitempty"`
}

// CheckDeadLetterTopic returns why a share group cannot write its dead letters to a topic. A
// missing topic is no error if the cluster creates such topics.
func CheckDeadLetterTopic(v View, name string) error {
	settings, topic := kafkaconfig.ParseCluster(v.BrokerConfigs(cluster.ClusterDefault)), v.TopicByName(name)
	switch err := cluster.CheckTopicName(name); {
	case err != nil:
		return err
	case !strings.HasPrefix(name, settings.DeadLetterPrefix):
		return fmt.Errorf("the dead-letter topic %s must begin with %q: choose another name, or change the cluster's %s",
			name, settings.DeadLetterPrefix, kafkaconfig.DeadLetterPrefix)
	case topic == nil && settings.DeadLetterCreate:
		return nil
	case topic == nil:
		return fmt.Errorf("the dead-letter topic %s does not exist: create it with %s=true", name, topicconfig.TakesDeadLetters)
	case topic.Followed():
		return fmt.Errorf("the dead-letter topic %s belongs to another cluster: a read replica accepts no records", name)
	case !topic.OwnSettings().TakesDeadLetters:
		return fmt.Errorf("topic %s does not take dead letters: set %s=true on it", name, topicconfig.TakesDeadLetters)
	}
	return nil
}
