package deadletters

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/broker/coordinator/share"
	"tidewater/broker/kafka"
	"tidewater/broker/loopback"
	"tidewater/internal/kafkaconfig"
	"tidewater/internal/limit/fair"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
	"tidewater/security/auth"
)

const (
	// lettersMax and batchBytesMax limit a batch. One letter may be larger.
	lettersMax, batchBytesMax = 500, 512 << 10
	// singlesMax is how many letters of a refused batch are sent one by one, in one step.
	singlesMax = 32
	// clientID is for quotas.
	clientID = "share-dead-letters"
)

// delivery writes one batch of a share-partition's letters.
type delivery struct {
	w      *Writer
	source *share.Partition

	user        auth.Client
	sourceTopic string
	topic       *cluster.Topic
	// throttle is how long the user's quota wants the next batch to wait.
	throttle time.Duration
	// turn is nil until the delivery reads a large batch.
	turn *fair.Reservation
}

func (d *delivery) run(ctx context.Context) error {
	waiting, err := d.source.Letters(ctx, lettersMax)
	if err != nil || len(waiting) == 0 {
		return err
	}
	key, v := d.source.Key(), d.w.cfg.Controller.View()
	props := kafkaconfig.Group{Own: v.ResourceConfigs(cluster.Resource{Kind: cluster.Group, Name: key.Group})}
	if props.Text(kafkaconfig.DeadLetterTopic) == "" {
		return d.discard(ctx, waiting)
	}
	if err := d.prepare(ctx, v, props); err != nil {
		return err
	}

	defer func() { d.turn.Release() }()
	letters := lettersFor(waiting)
	switch z := d.w.cfg.Authorizer; {
	case !props.Bool(kafkaconfig.DeadLetterCopy):
	case z != nil && !z.Allows(z.Rules(), &d.user, auth.Read, auth.Topic, d.sourceTopic):
		for i := range letters {
			letters[i].omit("the user who named the dead-letter topic may not read the source topic")
		}
	default:
		if letters, err = d.copyRecords(ctx, d.source.Log(), letters); err != nil {
			return fmt.Errorf("read %s-%d: %w", d.sourceTopic, key.Partition, err)
		}
	}
	if err := d.send(ctx, letters); !loopback.BatchRefused(err) {
		return err
	}
	return d.sendSingly(ctx, letters[:min(len(letters), singlesMax)])
}

// discard archives records without letters, because their group has no dead-letter topic any more.
func (d *delivery) discard(ctx context.Context, waiting []share.DeadLetter) error {
	// A former leader may have had a newer view than this broker, in which the topic is set.
	key := d.source.Key()
	v, err := d.w.cfg.Controller.Fresh(ctx)
	if err != nil || v.ResourceConfigs(cluster.Resource{Kind: cluster.Group, Name: key.Group})[kafkaconfig.DeadLetterTopic] != "" {
		return err
	}
	d.w.cfg.Log.Warn("discarded dead letters, because their share group has no dead-letter topic any more", "group", key.Group,
		"topic", topicName(v, key.Topic), "partition", key.Partition,
		"first", waiting[0].Offset, "last", waiting[len(waiting)-1].Offset, "letters", len(waiting))
	d.w.discarded.Add(int64(len(waiting)))
	d.source.Archive(waiting)
	return nil
}

func topicName(v *cluster.View, id record.TopicID) string {
	if t := v.Topic(id); t != nil {
		return t.Name
	}
	return id.String()
}

// prepare finds the user and the topics. It creates a missing dead-letter topic, if the cluster
// does that.
func (d *delivery) prepare(ctx context.Context, v *cluster.View, props kafkaconfig.Group) error {
	var user kafka.DeadLetterUser
	if json.Unmarshal([]byte(props.Text(kafkaconfig.DeadLetterUser)), &user) != nil {
		return fmt.Errorf("the group has no user for them: set its %s again", kafkaconfig.DeadLetterTopic)
	}
	if _, exists := d.w.cfg.Password(user.Principal.User()); user.ByPassword && !exists {
		return fmt.Errorf("their user %s was deleted: set the group's %s again, as another user", user.Principal, kafkaconfig.DeadLetterTopic)
	}
	d.user = auth.Client{Principal: user.Principal, Host: user.Host, Groups: user.Groups, ByPassword: user.ByPassword}
	d.sourceTopic = topicName(v, d.source.Key().Topic)

	name := props.Text(kafkaconfig.DeadLetterTopic)
	if err := kafka.CheckDeadLetterTopic(v, name); err != nil {
		return err
	}
	if name == d.sourceTopic {
		return fmt.Errorf("the group reads its own dead-letter topic %s, so its letters would never end", name)
	}
	if d.topic = v.TopicByName(name); d.topic != nil {
		return nil
	}
	return d.create(ctx, name)
}

func (d *delivery) create(ctx context.Context, name string) error {
	topic := kmsg.CreateTopicsRequestTopic{Topic: name, NumPartitions: -1, ReplicationFactor: -1,
		Configs: []kmsg.CreateTopicsRequestTopicConfig{{Name: topicconfig.TakesDeadLetters, Value: new("true")}}}
	if d.w.cfg.Tiered { // a restored group does not write its letters again
		topic.Configs = append(topic.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: "remote.storage.enable", Value: new("true")})
	}
	_, err := d.client().CreateTopic(ctx, topic, stepTimeout, false)
	// Another partition of the group may have created it first.
	v := d.w.cfg.Controller.View()
	if d.topic = v.TopicByName(name); d.topic == nil {
		return fmt.Errorf("as %s: %w", d.user.Principal, cmp.Or(err, loopback.CodeError("create topic "+name, kerr.UnknownTopicOrPartition.Code, nil)))
	}
	return kafka.CheckDeadLetterTopic(v, name)
}

// sendSingly sends the letters of a refused batch one by one. If the topic refuses a letter's
// content, the letter goes without it, so that one record does not stop its group.
func (d *delivery) sendSingly(ctx context.Context, letters []letter) error {
	for i := range letters {
		err := d.send(ctx, letters[i:i+1])
		if loopback.BatchRefused(err) && (letters[i].key != nil || letters[i].value != nil || letters[i].headers != nil) {
			letters[i].omit(err.Error())
			err = d.send(ctx, letters[i:i+1])
		}
		if err != nil || d.throttle > 0 {
			return err
		}
	}
	return nil
}

// send produces letters in one batch, and archives their records.
func (d *delivery) send(ctx context.Context, letters []letter) error {
	batch, err := d.build(letters)
	if err != nil {
		return err
	}
	partition := d.source.Key().Partition % int32(len(d.topic.Partitions))
	results := d.client().Produce(ctx, d.w.cfg.Leader(d.topic, partition), d.topic.Ref(), loopback.ProduceOptions{Timeout: stepTimeout},
		kmsg.ProduceRequestTopicPartition{Partition: partition, Records: batch})
	if err := results[0].Err; err != nil { // a policy's message never has a value
		return fmt.Errorf("write to topic %s as %s: %w", d.topic.Name, d.user.Principal, err)
	}
	written := make([]share.DeadLetter, len(letters))
	for i, l := range letters {
		if written[i] = l.DeadLetter; l.omitted == "" {
			d.w.written.Add(1)
		} else {
			d.w.withoutContent.Add(1)
		}
	}
	d.source.Archive(written)
	return nil
}

// client sends requests as the group's user. The Writer waits for that user's quota after the step.
func (d *delivery) client() loopback.Client {
	return d.w.cfg.Kafka.Client(d.user, clientID, stepTimeout, func(wait time.Duration) { d.throttle = max(d.throttle, wait) })
}
