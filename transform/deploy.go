package transform

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/schema"
	"tidewater/security/auth"
	"tidewater/transform/api"
	"tidewater/transform/guest"
	"tidewater/transform/trial"
)

// deploy stores a new version of a transform. old is nil for a new transform. All checks come
// before the first change.
func (c *caller) deploy(ctx context.Context, old *cluster.Transform) (*cluster.Transform, error) {
	d := c.req.Deployment
	if d == nil {
		return nil, errors.New("the call has no deployment")
	}
	t, err := c.define(old, d)
	if err != nil {
		return nil, err
	}
	// A script that deploys with --from earliest must not write all output again each time it runs.
	if old != nil && c.req.From != "" && old.Input == t.Input {
		c.req.From, c.resp.Note = "", "--from is ignored, because the transform has a position: move it with 'tidewater transform resume --from'"
	}
	if len(t.Env) > 0 && c.s.cfg.Tiered && !c.s.cfg.MetadataKey {
		c.resp.Note = strings.TrimSpace(c.resp.Note + "\nthe brokers have no metadata-key-file, so the bucket does not get the variables: " +
			"set it, or deploy the transform again after a restore or a promote")
	}
	if c.req.From != "" {
		if _, err := c.choosePositions(ctx, &t, c.req.From, false); err != nil {
			return nil, err
		}
	}
	if err := c.tryCode(ctx, &t, d.Code); err != nil {
		return nil, err
	}
	if err := c.createOutputs(ctx, &t); err != nil {
		return nil, err
	}
	if t.CodeOffset, err = c.storeCode(ctx, t.Name, d.Code); err != nil {
		return nil, err
	}
	if old == nil || c.req.From != "" {
		return c.move(ctx, old, t)
	}
	stored, err := c.set(ctx, t)
	if err != nil {
		return nil, err
	}
	// After the fence, the old code cannot write the output of input that arrives later.
	return stored, c.fenceAll(ctx, stored)
}

// define returns the transform of a deployment, without its code. Topics that do not exist have no
// id.
func (c *caller) define(old *cluster.Transform, d *api.Deployment) (t cluster.Transform, err error) {
	if old != nil {
		t = *old
	}
	if t.State == cluster.TransformStopped {
		t.State, t.Cause, t.Detail = cluster.TransformRunning, "", ""
	}
	t.Name, t.Version, t.DeployedMs = c.req.Name, t.Version+1, time.Now().UnixMilli()
	t.Env, t.EnvLost, t.MemoryBytes = d.Env, false, cmp.Or(d.MemoryBytes, guest.MemoryBytesDefault)
	if t.User, err = c.user(d.User); err != nil {
		return t, err
	}
	t.OwnDeploy = t.User.Principal == c.who.Principal
	v := c.s.cfg.Controller.View()
	if err := c.bindTopics(v, &t, d); err != nil {
		return t, err
	}
	if old != nil && old.Input != t.Input {
		if c.req.From == "" {
			return t, fmt.Errorf("the position of transform %s is in another topic than the present %s: say with --from where to start", t.Name, d.Input)
		}
		t.Detail = "" // it is for the readers of the old input
	}
	return t, v.CheckTransform(&t)
}

// user returns the user whose rights and quotas the transform is to have.
func (c *caller) user(name string) (auth.Client, error) {
	if c.who.ByToken {
		return auth.Client{}, denied("a transform would outlive the delegation token: log in as the user")
	}
	user := auth.Client{Principal: c.who.Principal, Host: c.who.Host, Groups: c.who.Groups}
	if other := auth.UserPrincipal(strings.TrimPrefix(name, "User:")); name != "" && other != user.Principal {
		if z := c.s.cfg.Authorizer; z != nil && !z.Administers(&c.who) {
			return user, denied("only an administrator (Alter on the cluster) may run a transform as another user")
		}
		if err := other.Validate(); err != nil {
			return user, err
		}
		user.Principal, user.Groups = other, nil
	}
	_, user.ByPassword = c.s.cfg.Password(user.Principal.User())
	return user, nil
}

// bindTopics checks the topics of a deployment, and sets those of t.
func (c *caller) bindTopics(v *cluster.View, t *cluster.Transform, d *api.Deployment) error {
	if len(d.Outputs) < 1 || len(d.Outputs) > guest.OutputsMax {
		return fmt.Errorf("the transform has %d outputs: want 1 to %d", len(d.Outputs), guest.OutputsMax)
	}
	names := append([]string{d.Input}, d.Outputs...)
	if d.DeadLetter != "" {
		names = append(names, d.DeadLetter)
	}
	refs := make([]cluster.TopicRef, len(names))
	for i, name := range names {
		right, verb := auth.Write, "write"
		if i == 0 {
			right, verb = auth.Read, "read"
		}
		// The right comes first, so that the error does not reveal whether a topic exists.
		switch topic, err := v.TopicByName(name), cluster.CheckTopicName(name); {
		case err != nil:
			return err
		case !c.s.allows(&t.User, right, name):
			return denied("%s lacks the right to %s topic %s", t.User.Principal, verb, name)
		case cluster.InternalTopic(name) || name == schema.Topic:
			return fmt.Errorf("topic %s belongs to the brokers: a transform cannot use it", name)
		case slices.Index(names, name) < i:
			return fmt.Errorf("topic %s is named twice: input, outputs and dead-letter topic must all differ", name)
		case topic == nil && i == 0:
			return fmt.Errorf("%w: %s (see 'tidewater topic list')", cluster.ErrUnknownTopic, name)
		case topic == nil:
			refs[i].Name = name
		case i > 0 && v.Mirrored(topic.ID):
			return v.CheckNotMirrored(topic.ID, "take the records of a transform")
		case c.s.cfg.Tiered && !d.AllowUntiered && (!topic.OwnSettings().Tiered || topic.OwnSettings().CopyDisabled):
			return fmt.Errorf("topic %s is not copied to the bucket, so after a restore the output would not match the input: "+
				"set remote.storage.enable=true on it, or accept that with --allow-untiered", name)
		default:
			refs[i] = topic.Ref()
		}
	}
	t.Input, t.Outputs, t.DeadLetter = refs[0], refs[1:1+len(d.Outputs)], cluster.TopicRef{}
	if d.DeadLetter != "" {
		t.DeadLetter = refs[len(refs)-1]
	}
	return nil
}

// tryCode starts the code once, so that a deploy refuses code that cannot start. It sets what t
// says about the code.
func (c *caller) tryCode(ctx context.Context, t *cluster.Transform, packed []byte) error {
	program := c.s.program(t)
	return c.withCode(ctx, c.s.deploys, c.s.newClient(t.User, t.Name), program, packed, func(context.Context, *trial.Trial) error {
		t.Digest, t.Language, t.ProcessBytes = digest(program.Code), string(guest.LanguageOf(program.Code)), guest.ProcessBytes(program)
		return nil
	})
}

// createOutputs creates the topics of t that do not exist, with the caller's rights.
func (c *caller) createOutputs(ctx context.Context, t *cluster.Transform) error {
	refs := []*cluster.TopicRef{&t.DeadLetter}
	for i := range t.Outputs {
		refs = append(refs, &t.Outputs[i])
	}
	input := c.s.cfg.Controller.View().Topic(t.Input.ID)
	if input == nil {
		return fmt.Errorf("%w: %s", cluster.ErrUnknownTopic, t.Input.Name)
	}
	for _, ref := range refs {
		if ref.Name == "" || !ref.ID.IsZero() {
			continue
		}
		topic := c.outputFor(input, ref.Name, ref == &t.DeadLetter)
		made, err := c.kafka.CreateTopic(ctx, topic, requestTimeout, false)
		if errors.Is(err, kerr.TopicAuthorizationFailed) {
			return denied("topic %s does not exist, and %s lacks the right to create it", ref.Name, c.who.Principal)
		}
		if err != nil {
			return err
		}
		ref.ID, c.resp.Created = made.TopicID, append(c.resp.Created, ref.Name)
	}
	return nil
}

// deadLetterRoom is for the headers that a dead letter gets.
const deadLetterRoom = 8 << 10

// outputFor returns a topic that keeps records like the input, and is tiered if the cluster has a
// bucket. Dead letters are never compacted, because each is a case of its own.
func (c *caller) outputFor(input *cluster.Topic, name string, deadLetters bool) kmsg.CreateTopicsRequestTopic {
	props := map[string]string{}
	for _, inherited := range []string{"retention.ms", "cleanup.policy", "max.message.bytes"} {
		if value, set := input.Configs[inherited]; set {
			props[inherited] = value
		}
	}
	if deadLetters {
		props["cleanup.policy"] = "delete"
		props["max.message.bytes"] = strconv.Itoa(min(c.s.cfg.Controller.Settings(input).MaxMessageBytes, batchBytesMax) + deadLetterRoom)
	}
	if c.s.cfg.Tiered {
		props["remote.storage.enable"] = "true"
	}
	topic := kmsg.CreateTopicsRequestTopic{Topic: name, NumPartitions: int32(len(input.Partitions)), ReplicationFactor: -1}
	for _, name := range slices.Sorted(maps.Keys(props)) {
		topic.Configs = append(topic.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: name, Value: new(props[name])})
	}
	return topic
}
