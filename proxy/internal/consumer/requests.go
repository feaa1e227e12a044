package consumer

import (
	"cmp"
	"context"
	"encoding/json"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"tidewater/broker/loopback"
	"tidewater/internal/limit/shrink"
	"tidewater/internal/record"
	"tidewater/proxy/format"
	"tidewater/proxy/internal/client"
	"tidewater/proxy/internal/fault"
)

const (
	// TimeoutDefault and TimeoutMax are for the time that a poll waits for records.
	TimeoutDefault, TimeoutMax = time.Second, time.Minute
	// topicsMax limits the topics that one request names, and subscriptionBytesMax their names or
	// their pattern.
	topicsMax, subscriptionBytesMax = 1000, 64 << 10
	// joinTimeout is how long a subscription waits for its group. After that, polls go on with it.
	joinTimeout = 5 * time.Second
)

// options are fixed when an instance is created.
type options struct {
	name       string // empty if the client has chosen none
	format     format.Format
	reset      client.OffsetSpec // 0 for none
	autoCommit bool
	committed  bool // read_committed
	timeout    time.Duration
}

// optionNames are the fields of the body that creates an instance. id is the older word for name.
var optionNames = []string{
	"name", "id", "format", "auto.offset.reset", "auto.commit.enable", "isolation.level", "consumer.request.timeout.ms", "fetch.min.bytes",
}

// NameIn checks the body that creates an instance, and returns the name in it, or "".
func NameIn(body format.JSON) (string, error) {
	o, err := parseOptions(body)
	return o.name, err
}

// givenOptions returns the options as texts. Clients send numbers and booleans with and without
// quotes.
func givenOptions(body format.JSON) (map[string]string, error) {
	given := map[string]string{}
	if !body.IsObject() {
		return given, format.Decode(body, &struct{}{})
	}
	var seen format.Names
	for name, v := range body.Fields() {
		if !slices.Contains(optionNames, string(name)) {
			return nil, fault.New(fault.BadOption, "the option %.100q is unknown: want only %s", name, strings.Join(optionNames, ", "))
		}
		if err := seen.Add(name); err != nil {
			return nil, err
		}
		if text, ok := v.Text(); ok {
			given[string(name)] = string(text)
		} else if v.IsObject() || v.IsArray() {
			return nil, fault.New(fault.BadOption, "%s: want a string", name)
		} else if !v.IsNull() {
			given[string(name)] = string(v)
		}
	}
	return given, nil
}

// parseOptions reads the body that creates an instance.
func parseOptions(body []byte) (o options, _ error) {
	given, err := givenOptions(body)
	if err != nil {
		return o, err
	}
	o.name = cmp.Or(given["name"], given["id"])
	choose := func(name string, words ...string) int {
		word, ok := given[name]
		if word = strings.ToLower(word); ok && !slices.Contains(words, word) {
			err = fault.New(fault.BadOption, "%s: %.100q: want one of %s", name, word, strings.Join(words, ", "))
		}
		return max(slices.Index(words, word), 0)
	}
	number := func(name string, unset int64) int64 {
		text, ok := given[name]
		n, invalid := strconv.ParseInt(text, 10, 32)
		if ok && invalid != nil {
			err = fault.New(fault.BadOption, "%s: %.100q: want a whole number", name, text)
		}
		if !ok || n < 0 {
			return unset
		}
		return n
	}
	o.format = format.Embedded()[choose("format", "binary", "json", "avro", "jsonschema", "protobuf")]
	o.reset = []client.OffsetSpec{client.End, client.Beginning, 0, client.End, client.Beginning}[choose("auto.offset.reset",
		"latest", "earliest", "none", "largest", "smallest")]
	o.autoCommit = choose("auto.commit.enable", "true", "false") == 0
	o.committed = choose("isolation.level", "read_uncommitted", "read_committed") == 1
	o.timeout = min(time.Duration(number("consumer.request.timeout.ms", TimeoutDefault.Milliseconds()))*time.Millisecond, TimeoutMax)
	number("fetch.min.bytes", 0) // a poll returns as soon as it has a record
	return o, err
}

// do answers a call. Its body is valid JSON, or empty.
func (in *instance) do(ctx context.Context, c *Call) (Answer, error) {
	var (
		value any
		err   error
	)
	switch c.Verb {
	case poll:
		return in.poll(ctx, c)
	case Delete:
		in.confirm(c.Cursor)
		in.remove(ctx)
	case Subscribe:
		err = in.subscribe(ctx, c.Body)
	case Subscription:
		value = in.subscription()
	case Unsubscribe:
		in.unsubscribe(ctx)
	case Assign:
		err = in.assign(ctx, c.Body)
	case Assignment:
		value = in.assignment()
	case Commit:
		err = in.commit(ctx, c)
	case Committed:
		value, err = in.offsets(ctx, c.Body)
	case Seek, SeekBeginning, SeekEnd:
		err = in.move(ctx, c)
	default:
		err = fault.New(fault.Unavailable, "the owner of the instance has an earlier build, which lacks the request %q", c.Verb)
	}
	if err != nil || value == nil {
		return Answer{}, err
	}
	body, err := json.Marshal(value)
	return Answer{Body: body}, err
}

func (in *instance) subscribe(ctx context.Context, body []byte) error {
	var r struct {
		Topics  []string `json:"topics"`
		Pattern string   `json:"topic_pattern"`
	}
	if err := format.Decode(body, &r); err != nil {
		return err
	}
	switch {
	case len(r.Topics) > 0 && r.Pattern != "":
		return fault.New(fault.IllegalState, "a subscription has either topics or topic_pattern")
	case r.Topics == nil && r.Pattern == "", slices.Contains(r.Topics, ""):
		return fault.New(fault.Invalid, "want topics or topic_pattern")
	case len(r.Topics) > topicsMax || len(strings.Join(r.Topics, r.Pattern))+len(r.Pattern) > subscriptionBytesMax:
		return fault.New(fault.Invalid, "a subscription has at most %d topics and %d bytes; use topic_pattern", topicsMax, subscriptionBytesMax)
	case !in.subscribed() && len(in.partitions) > 0:
		return fault.New(fault.IllegalState, "the instance has assigned its partitions itself; delete its subscription first")
	case len(r.Topics) == 0 && r.Pattern == "":
		in.unsubscribe(ctx)
		return nil
	}
	topics, pattern := in.topics, in.pattern
	in.topics, in.pattern = shrink.Strings(shrink.Slice(slices.Compact(slices.Sorted(slices.Values(r.Topics))))), r.Pattern
	// Joining now lets the first poll return records. With auto.offset.reset=latest, these are the
	// records that are written after this answer.
	ctx, stop := context.WithTimeout(ctx, joinTimeout)
	defer stop()
	if err := in.heartbeat(ctx); err != nil && fault.Of(err).Code != fault.Unavailable {
		in.topics, in.pattern = topics, pattern
		return err
	}
	_ = in.locate(ctx) // the first poll reports a lasting error
	return nil
}

// subscription lists the topics that the instance has named, or those that its pattern has found.
func (in *instance) subscription() any {
	names := append([]string{}, in.topics...)
	if in.pattern != "" {
		for _, p := range in.partitions {
			names = append(names, p.Topic.Name)
		}
	}
	return map[string]any{"topics": slices.Compact(names)}
}

// partitionJSON is a partition in a body, with an offset in some of them.
type partitionJSON struct {
	Topic     string  `json:"topic"`
	Partition *int32  `json:"partition"`
	Offset    *int64  `json:"offset,omitempty"`
	Metadata  *string `json:"metadata,omitempty"`
}

// listOf returns the partitions in a body, nil if it has no list. With offsets, each needs one, and
// without, none may have one. Confluent's proxy calls a list with offsets "offsets", and Redpanda's
// calls it "partitions".
func listOf(body []byte, offsets bool) ([]partitionJSON, error) {
	var r struct{ Partitions, Offsets []partitionJSON }
	if err := format.Decode(body, &r); err != nil {
		return nil, err
	}
	list, field := r.Partitions, "partitions"
	if r.Offsets != nil {
		if list != nil || !offsets {
			return nil, wantList(offsets)
		}
		list, field = r.Offsets, "offsets"
	}
	for i, n := range list {
		if n.Topic == "" || n.Partition == nil {
			return nil, fault.New(fault.Invalid, "%s[%d]: want topic and partition", field, i)
		}
		if offsets && (n.Offset == nil || *n.Offset < 0 || *n.Offset == math.MaxInt64) {
			return nil, fault.New(fault.Invalid, "%s[%d]: want an offset of 0 or more", field, i)
		}
		if !offsets && n.Offset != nil {
			return nil, fault.New(fault.Invalid, "%s[%d]: this request takes no offset; set it with a request to /positions", field, i)
		}
	}
	return list, nil
}

func wantList(offsets bool) error {
	if offsets {
		return fault.New(fault.Invalid, "want offsets, and no other list")
	}
	return fault.New(fault.Invalid, "want partitions, and no other list")
}

// lookUp returns the partitions of a list, each once, with the offset and metadata of its last
// entry.
func (in *instance) lookUp(ctx context.Context, list []partitionJSON) (found []client.Offset, err error) {
	topics, index := map[string]*client.Topic{}, map[record.PartitionID]int{}
	for _, n := range list {
		if topics[n.Topic] == nil && len(topics) == topicsMax {
			return nil, fault.New(fault.Invalid, "a request names at most %d topics", topicsMax)
		}
		if topics[n.Topic] == nil {
			if topics[n.Topic], err = in.kafka.Topic(ctx, n.Topic, false); err != nil {
				return nil, err
			}
			topics[n.Topic].KeepOnlyLeaders()
		}
		o := client.Offset{PartitionPosition: client.PartitionPosition{Topic: topics[n.Topic], Partition: *n.Partition, Position: loopback.NoPosition},
			Metadata: loopback.Text(n.Metadata)}
		if err := o.Topic.Check(o.Partition); err != nil {
			return nil, err
		}
		if n.Offset != nil {
			o.Offset = *n.Offset
		}
		if i, again := index[o.ID()]; again {
			found[i] = o
		} else {
			index[o.ID()], found = len(found), append(found, o)
		}
	}
	return found, nil
}

func (in *instance) named(ctx context.Context, body []byte, offsets bool) ([]client.Offset, error) {
	list, err := listOf(body, offsets)
	if err != nil {
		return nil, err
	}
	if list == nil {
		return nil, wantList(offsets)
	}
	return in.lookUp(ctx, list)
}

func (in *instance) byID() map[record.PartitionID]*partition {
	index := make(map[record.PartitionID]*partition, len(in.partitions))
	for _, p := range in.partitions {
		index[p.ID()] = p
	}
	return index
}

func (in *instance) assign(ctx context.Context, body []byte) error {
	if in.subscribed() {
		return fault.New(fault.IllegalState, "the instance has a subscription; delete that first")
	}
	found, err := in.named(ctx, body, false)
	if err != nil {
		return err
	}
	if in.autoCommit {
		_ = in.commitConfirmed(ctx, in.partitions) // if it fails, the next consumer reads records again
	}
	old, assigned := in.byID(), make([]*partition, len(found))
	for i, o := range found {
		if assigned[i] = newPartition(o.Topic, o.Partition); old[o.ID()] != nil {
			*assigned[i] = *old[o.ID()]
			assigned[i].Topic = o.Topic
		}
	}
	if err := in.setPartitions(assigned); err != nil {
		return err
	}
	ctx, stop := context.WithTimeout(ctx, joinTimeout)
	defer stop()
	_ = in.locate(ctx) // the first poll reports a lasting error
	return nil
}

func (in *instance) assignment() any {
	list := []partitionJSON{}
	for _, p := range in.partitions {
		list = append(list, partitionJSON{Topic: p.Topic.Name, Partition: &p.Partition})
	}
	return map[string]any{"partitions": list}
}

// commit commits the offsets in the body. Without a list, it commits the confirmed positions.
func (in *instance) commit(ctx context.Context, c *Call) error {
	list, err := listOf(c.Body, true)
	if err != nil {
		return err
	}
	if list == nil || c.Cursor != "" {
		in.confirm(c.Cursor)
	}
	if list == nil {
		return in.withEpoch(ctx, func() error { return in.commitConfirmed(ctx, in.partitions) })
	}
	offsets, err := in.lookUp(ctx, list)
	if err != nil || len(offsets) == 0 {
		return err
	}
	own := in.byID()
	for i := range offsets {
		// As in Confluent's proxy, the client names the last record that it has processed.
		offsets[i].Offset++
		if p := own[offsets[i].ID()]; p != nil {
			if p.committed = loopback.NoPosition; p.Offset == offsets[i].Offset {
				offsets[i].Epoch = p.Epoch
			}
		}
	}
	return in.withEpoch(ctx, func() error { return in.kafka.Commit(ctx, &in.member, offsets) })
}

// metadataBytesMax limits the metadata in a list of offsets. JSON can take six bytes for each.
const metadataBytesMax = 512 << 10

// offsets returns what the group has committed.
func (in *instance) offsets(ctx context.Context, body []byte) (any, error) {
	positions := positionsOf(in.partitions)
	if len(body) > 0 {
		asked, err := in.named(ctx, body, false)
		if err != nil {
			return nil, err
		}
		positions = nil
		for i := range asked {
			positions = append(positions, &asked[i].PartitionPosition)
		}
	}
	list, metadataBytes := []partitionJSON{}, 0
	err := in.kafka.Committed(ctx, in.member.Group, positions, func(o client.Offset) error {
		if metadataBytes += len(o.Metadata); metadataBytes > metadataBytesMax {
			return fault.New(fault.Invalid, "the metadata of these offsets have more than %d bytes; name fewer partitions", metadataBytesMax)
		}
		list = append(list, partitionJSON{o.Topic.Name, &o.Partition, &o.Offset, &o.Metadata})
		return nil
	})
	return map[string]any{"offsets": list}, err
}

// move answers the three kinds of seek.
func (in *instance) move(ctx context.Context, c *Call) error {
	asked, err := in.named(ctx, c.Body, c.Verb == Seek)
	if err != nil {
		return err
	}
	own, partitions := in.byID(), make([]*partition, len(asked))
	for i, o := range asked {
		if partitions[i] = own[o.ID()]; partitions[i] == nil {
			return fault.New(fault.IllegalState, "%s is not assigned to this instance", &o.PartitionPosition)
		}
	}
	if c.Verb == Seek {
		for i, p := range partitions {
			p.seek(asked[i].Position)
		}
		return nil
	}
	if len(asked) == 0 {
		partitions = in.partitions // as in Kafka's consumer
	}
	if c.Verb == SeekEnd {
		return in.seekEdge(ctx, partitions, client.End)
	}
	return in.seekEdge(ctx, partitions, client.Beginning)
}
