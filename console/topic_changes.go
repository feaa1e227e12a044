package console

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/console/forms"
	"tidewater/internal/loop"
	"tidewater/internal/phrase"
	"tidewater/internal/topicconfig"
)

// withError returns the page of a form that failed.
func (p page) withError(err error) page {
	if err != nil {
		r := explain(err)
		p.Status, p.Error = r.status, r.text
	}
	return p
}

// formNumber reads a whole number of a form that must not be negative. If the field is empty, it
// returns -1.
func formNumber(form url.Values, field string, bits int) (int64, error) {
	text := strings.TrimSpace(form.Get(field))
	if text == "" {
		return -1, nil
	}
	n, err := strconv.ParseInt(strings.ReplaceAll(text, ",", ""), 10, bits)
	if err != nil || n < 0 {
		return 0, refuse(http.StatusBadRequest, "%q is not valid for the field %q. Enter a whole number, 0 or more.", phrase.Shorten(text, 40), field)
	}
	return n, nil
}

// createTopicPage shows the form, and creates the topic when the form is posted.
func createTopicPage(v *pageRequest) error {
	var err error
	form := v.r.PostForm
	if v.r.Method == http.MethodPost {
		name := strings.TrimSpace(form.Get("name"))
		if err = createTopic(v, name, form); err == nil {
			return v.redirect(topicURL(name, "partitions") + "?done=created")
		}
	}
	return v.render("create_topic", page{Title: "Create a topic", Section: "/topics", Parent: &link{Text: "Topics", URL: "/topics"}, Data: map[string]any{
		"Form": form, "HasBucket": v.cluster.Bucket != nil,
	}}.withError(err))
}

func createTopic(v *pageRequest, name string, form url.Values) error {
	partitions, partitionsErr := formNumber(form, "partitions", 32)
	replicas, replicasErr := formNumber(form, "replicas", 16)
	adm, err := v.admin()
	if err = cmp.Or(partitionsErr, replicasErr, err); err != nil {
		return err
	}
	properties := map[string]*string{}
	if form.Has("table") {
		properties["tidewater.iceberg.mode"] = new(string(topicconfig.ModeAuto))
	}
	if form.Has("tiered") || form.Has("table") {
		// As with 'tidewater topic create --tiered', records are kept without a time limit.
		properties["remote.storage.enable"], properties["retention.ms"] = new("true"), new("-1")
	} else if v.cluster.Bucket != nil {
		properties["remote.storage.enable"] = new("false") // the user has cleared the box
	}
	pairs, err := forms.Pairs(form.Get("properties"))
	if err != nil {
		return refuse(http.StatusBadRequest, "The properties are invalid: %v.", err)
	}
	for _, pair := range pairs {
		properties[strings.TrimSpace(pair[0])] = new(strings.TrimSpace(pair[1]))
	}
	created, err := adm.CreateTopic(v.ctx, int32(partitions), int16(replicas), properties, name)
	if err != nil {
		return kafkaError(err, created.ErrMessage)
	}
	v.changed("create topic", "topic", name)
	return nil
}

// property is a topic's property with its documentation.
type property struct {
	topicconfig.Definition
	Value string
	// Meaning says a time or a size in its usual unit.
	Meaning string
	// Source is "topic", "cluster" or "default". Open shows the form, after a change that failed.
	Source string
	Open   bool
}

func settingsPage(v *pageRequest) error { return showSettings(v, nil) }

// showSettings shows the settings of a topic, and why a change failed unless failure is nil.
func showSettings(v *pageRequest, failure error) error {
	p, t, err := v.topicPage("settings")
	if err != nil {
		return err
	}
	adm, err := v.admin()
	if err != nil {
		return err
	}
	described, err := adm.DescribeTopicConfigs(v.ctx, t.Name)
	if err != nil {
		return cmp.Or(failure, err)
	}
	configs, err := described.On(t.Name, nil)
	if err = cmp.Or(err, kafkaError(configs.Err, configs.ErrMessage)); err != nil {
		return cmp.Or(failure, err)
	}
	var own, inherited []property
	for _, c := range configs.Configs {
		definition, known := topicconfig.Lookup(c.Key)
		if !known || definition.Name != c.Key {
			continue
		}
		row := property{Definition: definition, Value: c.MaybeValue(), Meaning: meaning(c.Key, c.MaybeValue()),
			Source: "cluster", Open: c.Key == v.r.PostForm.Get("property")}
		switch c.Source {
		case kmsg.ConfigSourceDynamicTopicConfig:
			row.Source = "topic"
			own = append(own, row)
			continue
		case kmsg.ConfigSourceDefaultConfig:
			row.Source = "default"
		}
		inherited = append(inherited, row)
	}
	for _, list := range [][]property{own, inherited} {
		slices.SortFunc(list, func(a, b property) int { return cmp.Compare(a.Name, b.Name) })
	}
	table := v.cluster.Settings(t).Iceberg
	p.Data = map[string]any{
		"Topic": t.Name, "Properties": slices.Concat(own, inherited), "Own": len(own), "Typed": v.r.PostForm.Get("value"),
		"DropsTable": table.On() && table.DeleteTable, "HasTable": table.On(),
	}
	return v.render("settings", p.withError(failure))
}

// meaning says the value of a property for a time or a size in its usual unit. It is empty for
// other properties.
func meaning(name, value string) string {
	const centuryMs = 100 * 365 * 24 * 3600 * 1000
	n, err := strconv.ParseInt(value, 10, 64)
	switch {
	case err != nil || n < 1000:
	case strings.HasSuffix(name, ".ms") && n > centuryMs:
		return "no limit"
	case strings.HasSuffix(name, ".ms"):
		return formatDuration(time.Duration(n) * time.Millisecond)
	case strings.HasSuffix(name, ".bytes"):
		return formatBytes(n)
	}
	return ""
}

// changeTopic returns a handler that makes a change to the topic of the path. change returns where
// the browser goes next.
func changeTopic(change func(v *pageRequest, adm *kadm.Client, t *cluster.Topic) (next string, err error)) handler {
	return func(v *pageRequest) error {
		_, t, err := v.topicPage("settings")
		if err != nil {
			return err
		}
		adm, err := v.admin()
		if err != nil {
			return err
		}
		next, err := change(v, adm, t)
		if err != nil {
			return showSettings(v, err)
		}
		return v.redirect(next)
	}
}

func setProperty(v *pageRequest, adm *kadm.Client, t *cluster.Topic) (string, error) {
	form := v.r.PostForm
	change := kadm.AlterConfig{Op: kadm.SetConfig, Name: form.Get("property"), Value: new(strings.TrimSpace(form.Get("value")))}
	if form.Has("default") {
		change.Op, change.Value = kadm.DeleteConfig, nil
	}
	altered, err := adm.AlterTopicConfigs(v.ctx, []kadm.AlterConfig{change}, t.Name)
	for _, a := range altered {
		err = cmp.Or(err, kafkaError(a.Err, a.ErrMessage))
	}
	if err != nil {
		return "", err
	}
	v.changed("change topic property", "topic", t.Name, "property", phrase.Shorten(change.Name, 100))
	return topicURL(t.Name, "settings") + "?done=saved", nil
}

// confirmed checks that the visitor has typed the topic's name.
func confirmed(v *pageRequest, t *cluster.Topic) error {
	if strings.TrimSpace(v.r.PostForm.Get("confirm")) != t.Name {
		return refuse(http.StatusBadRequest, "Nothing was deleted. To confirm, type the name of the topic: %s", t.Name)
	}
	return nil
}

func deleteTopic(v *pageRequest, adm *kadm.Client, t *cluster.Topic) (string, error) {
	if err := confirmed(v, t); err != nil {
		return "", err
	}
	if deleted, err := adm.DeleteTopic(v.ctx, t.Name); err != nil {
		return "", kafkaError(err, deleted.ErrMessage)
	}
	v.changed("delete topic", "topic", t.Name)
	return "/topics?done=deleted", nil
}

// A trim repeats its request after trimPause, up to trimAttempts times in all. That is longer than
// an election takes, and half of pageTimeout.
const (
	trimPause    = 250 * time.Millisecond
	trimAttempts = 40
)

// trimTopic deletes the records below an offset, in one partition or in all.
func trimTopic(v *pageRequest, adm *kadm.Client, t *cluster.Topic) (string, error) {
	partition, partitionErr := formNumber(v.r.PostForm, "partition", 32)
	before, offsetErr := formNumber(v.r.PostForm, "offset", 64) // -1 is the high watermark
	if err := cmp.Or(partitionErr, offsetErr, confirmed(v, t)); err != nil {
		return "", err
	}
	switch {
	case partition >= int64(len(t.Partitions)):
		return "", refuse(http.StatusBadRequest, "Nothing was deleted. The topic has the partitions 0 to %d.", len(t.Partitions)-1)
	case partition < 0 && before >= 0 && len(t.Partitions) > 1:
		return "", refuse(http.StatusBadRequest, "Nothing was deleted. Each partition has its own offsets: enter the partition, too.")
	}
	offsets := kadm.Offsets{}
	for n := range int32(len(t.Partitions)) {
		if partition < 0 || partition == int64(n) {
			offsets.AddOffset(t.Name, n, before, -1)
		}
	}
	done, err := deleteRecords(v.ctx, adm.DeleteRecords, offsets)
	if done > 0 {
		v.changed("delete records", "topic", t.Name, "partition", partition, "before", before, "partitions", done)
	}
	if err != nil {
		r := explain(err)
		return "", &refusal{r.status, fmt.Sprintf("Records were deleted in %d of %s. %s", done, plural(int64(len(offsets[t.Name])), "partition"), r.text)}
	}
	return topicURL(t.Name, "partitions") + "?done=trimmed", nil
}

// deleteRecords deletes the records below the offsets with send, and returns the number of
// partitions in which that worked. It waits for partitions that are between two leaders, which the
// client does not do.
func deleteRecords(
	ctx context.Context, send func(context.Context, kadm.Offsets) (kadm.DeleteRecordsResponses, error), offsets kadm.Offsets,
) (done int, err error) {
	left := kadm.Offsets{}
	offsets.Each(left.Add)
	for attempt := 1; ; attempt++ {
		results, err := send(ctx, left)
		for _, r := range results.Sorted() {
			if err = cmp.Or(err, r.Err); r.Err == nil {
				// Never ask this partition again: the high watermark may have moved by then.
				left.Delete(r.Topic, r.Partition)
				done++
			}
		}
		var failed *kadm.ShardErrors
		if errors.As(err, &failed) && len(failed.Errs) > 0 {
			err = failed.Errs[0].Err
		}
		leaderless := errors.Is(err, kerr.LeaderNotAvailable) || errors.Is(err, kerr.NotLeaderForPartition)
		if !leaderless || attempt == trimAttempts || loop.Sleep(ctx, trimPause) != nil {
			return done, err
		}
	}
}
