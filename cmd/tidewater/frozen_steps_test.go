package main

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

// frozenStep is something that a client does. testdata/frozen/script.yaml explains the fields.
type frozenStep struct {
	Do                             string
	Input, In, Fields, Has, Answer string `yaml:",omitempty"`
	Fails                          bool   `yaml:",omitempty"`
}

func (c *frozenCluster) expand(s frozenStep) frozenStep {
	s.Do = os.Expand(s.Do, func(name string) string { return c.values[name] })
	return s
}

// do returns the output of a step. It repeats a step that expects an output until it has it.
func (c *frozenCluster) do(s frozenStep) (out string) {
	c.t.Helper()
	try := func() (err error) {
		out, err = c.once(s)
		switch {
		case s.Fails && err == nil:
			c.t.Fatalf("%s: it is not refused", s.Do)
		case s.Fails:
			out = err.Error()
		case err != nil:
			return err
		}
		whole := out
		if s.Fields != "" {
			if out, err = chooseFields(out, strings.Fields(s.Fields)); err != nil {
				return fmt.Errorf("%w in %s", err, whole)
			}
		}
		if !regexp.MustCompile("(?s)"+s.Has).MatchString(out) || s.Answer != "" && out != s.Answer {
			return fmt.Errorf("got\n%s\nwant\n%s", cmp.Or(out, whole), s.Has+s.Answer)
		}
		return nil
	}
	if s.Has+s.Answer != "" {
		until(c.t, s.Do, try)
	} else if err := try(); err != nil {
		c.t.Fatalf("%s: %v", s.Do, err)
	}
	return out
}

// chooseFields makes a line of each JSON object, at any depth, that has some of the fields. So a
// later build may add fields and change the order.
func chooseFields(text string, fields []string) (string, error) {
	var lines []string
	var walk func(any)
	walk = func(v any) {
		switch v := v.(type) {
		case []any:
			for _, item := range v {
				walk(item)
			}
		case map[string]any:
			var line []string
			for _, name := range fields {
				if value, ok := v[name]; ok {
					line = append(line, fmt.Sprintf("%s=%v", name, value))
				}
			}
			if line != nil {
				lines = append(lines, strings.Join(line, " ")+"\n")
			}
			for _, item := range v {
				walk(item)
			}
		}
	}
	d := json.NewDecoder(strings.NewReader(text))
	d.UseNumber()
	for d.More() {
		var v any
		if err := d.Decode(&v); err != nil {
			return "", err
		}
		walk(v)
	}
	slices.Sort(lines)
	return strings.Join(lines, ""), nil
}

func (c *frozenCluster) once(s frozenStep) (string, error) {
	ctx, stop := context.WithTimeout(c.t.Context(), patience)
	defer stop()
	args := regexp.MustCompile(`'[^']*'|\S+`).FindAllString(s.Do, -1)
	for i := range args {
		args[i] = strings.Trim(args[i], "'")
	}
	switch args[0] {
	case "KAFKA":
		return c.request(ctx, args[1], s.Input)
	case "GET", "POST", "DELETE":
		return c.call(ctx, args[0], args[1], s.Input)
	case "RECORDS":
		return c.records(ctx, args[1], args[2:])
	case "PROPERTIES":
		return c.properties(ctx, args[1:])
	case "BATCHES":
		return "", c.batches(ctx, args[1], args[2], args[3])
	case "TRANSACTION":
		return "", c.transaction(ctx, args[1], args[2], args[3], s.Input)
	case "JOIN":
		return c.join(ctx, args[1], args[2], args[3])
	case "LOGIN":
		cl := c.login(scram.Auth{User: args[1], Pass: args[2], IsToken: true})
		defer cl.Close()
		return "accepted", cl.Ping(ctx)
	case "TRIM":
		c.trim(args[1])
		return "", nil
	case "FILES":
		files, err := filepath.Glob(filepath.Join(c.dir, args[1]))
		return strings.Join(files, "\n"), err
	case "SAVE":
		return "", os.WriteFile(filepath.Join(c.dir, args[1]), []byte(s.Input), 0o600)
	case "MOVE":
		args = []string{"bucket", "move", "--config", c.config(0), "--to", c.bucketURL("frozen")}
	case "FAILOVER":
		c.failOver()
		return "", nil
	case "RESTART":
		c.all[0].end(syscall.SIGTERM)
		c.start(0)
		return "", nil
	}
	cmd := command(ctx, args...)
	if !slices.Contains(args, "--config") {
		cmd.Env = append(cmd.Env, brokersEnv+"="+c.keys[0]["kafka-addr"].(string), userEnv+"=admin", passwordFileEnv+"=password")
	}
	var bad bytes.Buffer
	cmd.Dir, cmd.Stdin, cmd.Stderr = c.dir, strings.NewReader(s.Input), &bad
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%w: %s%s", err, out, &bad)
	}
	return string(out), err
}

var frozenAdmin = scram.Auth{User: "admin", Pass: frozenPassword}

func (c *frozenCluster) login(who scram.Auth, opts ...kgo.Opt) *kgo.Client {
	cl, err := kgo.NewClient(append(opts, kgo.SeedBrokers(c.keys[0]["kafka-addr"].(string)), kgo.SASL(who.AsSha256Mechanism()),
		kgo.MetadataMinAge(50*time.Millisecond), kgo.FetchMaxWait(100*time.Millisecond), kgo.ProducerLinger(0))...)
	noError(c.t, err)
	return cl
}

func (c *frozenCluster) request(ctx context.Context, name, body string) (string, error) {
	for key := range int16(kmsg.MaxKey + 1) {
		if kmsg.NameForKey(key) != name {
			continue
		}
		request, d := kmsg.RequestForKey(key), json.NewDecoder(strings.NewReader(cmp.Or(body, "{}")))
		d.DisallowUnknownFields()
		noError(c.t, d.Decode(request))
		cl := c.login(frozenAdmin)
		defer cl.Close()
		var to kmsg.Requestor = cl.SeedBrokers()[0]
		if name == "OffsetFetch" {
			to = cl // a read replica has no coordinator until a client looks for one
		}
		response, err := to.Request(ctx, request)
		if err != nil {
			return "", err
		}
		if token, ok := response.(*kmsg.CreateDelegationTokenResponse); ok {
			c.values["TOKEN"] = token.TokenID + " " + base64.StdEncoding.EncodeToString(token.HMAC)
		}
		text, err := json.Marshal(response)
		if regexp.MustCompile(`"ErrorCode":[^0]`).Match(text) {
			err = errors.New(string(text))
		}
		return string(text), err
	}
	return "", errors.New("unknown request")
}

func (c *frozenCluster) call(ctx context.Context, method, where, body string) (string, error) {
	service, path, _ := strings.Cut(where, "/")
	r, err := http.NewRequestWithContext(ctx, method, fmt.Sprintf("http://%s/%s", c.keys[0][service+"-addr"], path), strings.NewReader(body))
	noError(c.t, err)
	r.SetBasicAuth("admin", frozenPassword)
	r.Header.Set("Content-Type", "application/json")
	answer, err := http.DefaultClient.Do(r)
	if err != nil {
		return "", err
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	if answer.StatusCode >= http.StatusMultipleChoices {
		err = fmt.Errorf("%s: %s", answer.Status, text)
	}
	return string(text), err
}

// records prints a topic up to its end. A hash stands for a long value.
func (c *frozenCluster) records(ctx context.Context, topic string, options []string) (string, error) {
	who, isolation := frozenAdmin, kgo.ReadCommitted()
	if slices.Contains(options, "as-ana") {
		who.User = "ana"
	}
	if slices.Contains(options, "uncommitted") {
		isolation = kgo.ReadUncommitted()
	}
	cl := c.login(who, kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(isolation), kgo.KeepControlRecords())
	defer cl.Close()
	ends, err := kadm.NewClient(cl).ListEndOffsets(ctx, topic)
	if err = errors.Join(err, ends.Error()); err != nil {
		return "", err
	}
	left := ends[topic]
	for p, end := range left {
		if end.Offset == 0 {
			delete(left, p)
		}
	}
	var lines []string
	for len(left) > 0 {
		fetches := cl.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return "", err
		}
		fetches.EachRecord(func(r *kgo.Record) {
			if len(r.Value) > 120 {
				r.Value = fmt.Appendf(nil, "%d bytes %.8x", len(r.Value), sha256.Sum256(r.Value))
			}
			if !r.Attrs.IsControl() {
				lines = append(lines, fmt.Sprintf("%d/%03d %d %q %q %#q\n", r.Partition, r.Offset, r.Timestamp.UnixMilli(), r.Headers, r.Key, r.Value))
			}
			if r.Offset+1 >= left[r.Partition].Offset {
				delete(left, r.Partition)
			}
		})
	}
	slices.Sort(lines)
	return fmt.Sprintf("%d records\n%s", len(lines), strings.Join(lines, "")), nil
}

// properties leaves out defaults, which a later build may add to.
func (c *frozenCluster) properties(ctx context.Context, topics []string) (string, error) {
	cl := c.login(frozenAdmin)
	defer cl.Close()
	all, err := kadm.NewClient(cl).DescribeTopicConfigs(ctx, topics...)
	var lines []string
	for _, topic := range all {
		err = errors.Join(err, topic.Err)
		for _, p := range topic.Configs {
			if p.Source == kmsg.ConfigSourceDynamicTopicConfig {
				lines = append(lines, fmt.Sprintf("%s %s=%s\n", topic.Name, p.Key, p.MaybeValue()))
			}
		}
	}
	slices.Sort(lines)
	return strings.Join(lines, ""), err
}

func (c *frozenCluster) batches(ctx context.Context, topic, count, size string) error {
	n, err := strconv.Atoi(count)
	noError(c.t, err)
	length, err := strconv.Atoi(size)
	noError(c.t, err)
	cl := c.login(frozenAdmin, kgo.ProducerBatchCompression(kgo.NoCompression()))
	defer cl.Close()
	for i := 0; i < n && err == nil; i++ {
		err = cl.ProduceSync(ctx, &kgo.Record{Topic: topic, Value: bytes.Repeat([]byte{'a' + byte(i%26)}, length)}).FirstErr()
	}
	return err
}

// trim deletes one record after the other in the background, until the broker stops. That makes so
// many manifests that the oldest are collected.
func (c *frozenCluster) trim(topic string) {
	cl, stopped := c.login(frozenAdmin), c.all[0].Ended()
	go func() {
		defer cl.Close()
		for start := int64(1); ; start++ {
			select {
			case <-stopped:
				return
			case <-time.After(500 * time.Millisecond):
			}
			offsets := kadm.Offsets{}
			offsets.AddOffset(topic, 0, start, -1)
			_, _ = kadm.NewClient(cl).DeleteRecords(c.t.Context(), offsets) // a later step waits for the effect
		}
	}()
}

func (c *frozenCluster) transaction(ctx context.Context, id, end, topic, value string) error {
	cl := c.login(frozenAdmin, kgo.TransactionalID(id), kgo.TransactionTimeout(15*time.Minute))
	defer cl.Close()
	if err := cl.BeginTransaction(); err != nil {
		return err
	}
	if err := cl.ProduceSync(ctx, &kgo.Record{Topic: topic, Value: []byte(value)}).FirstErr(); err != nil || end == "open" {
		return err
	}
	return cl.EndTransaction(ctx, end == "commit")
}

// join reads once as a member of a group, commits or accepts what it got, and returns the values.
func (c *frozenCluster) join(ctx context.Context, protocol, group, topic string) (values string, err error) {
	opts := map[string][]kgo.Opt{
		"classic":  {kgo.ConsumerGroup(group), kgo.InstanceID("static")}, // such a member stays in the group
		"consumer": {kgo.ConsumerGroup(group), kgo.InstanceID("static"), kgo.ServerSideBalancer(), kgo.Balancers(kgo.StickyBalancer())},
		"share":    {kgo.ShareGroup(group)},
	}
	cl := c.login(frozenAdmin, append(opts[protocol], kgo.ConsumeTopics(topic))...)
	defer cl.Close()
	fetches := cl.PollFetches(ctx)
	for r := range fetches.RecordsAll() {
		values += string(r.Value) + "\n"
		if protocol == "share" {
			r.Ack(kgo.AckAccept)
		}
	}
	if protocol == "share" {
		return values, errors.Join(fetches.Err(), cl.FlushAcks(ctx))
	}
	return values, errors.Join(fetches.Err(), cl.CommitUncommittedOffsets(ctx))
}
