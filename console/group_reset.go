package console

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"tidewater/console/members"
	"tidewater/console/report"
	"tidewater/internal/phrase"
	"tidewater/security/auth"
)

// A reset has two steps. resetPage computes the new offsets and shows them. resetOffsets commits
// exactly these, even if more records have arrived since.

// resetRowsMax limits the partitions of one reset.
const resetRowsMax = 5000

// Change says in words what a reset does to a partition.
func (r *offsetRow) Change() string {
	switch {
	case r.Committed < 0:
		return "gets its first offset"
	case r.Target < r.Committed:
		return "reads " + plural(r.Committed-r.Target, "record") + " again"
	case r.Target > r.Committed:
		return "skips " + plural(r.Target-r.Committed, "record")
	}
	return "no change"
}

func resetPage(v *pageRequest) error {
	form := v.r.URL.Query()
	id := form.Get("id")
	if err := v.need(auth.Describe, auth.Group, id); err != nil {
		return err
	}
	client, err := v.client()
	if err != nil {
		return err
	}
	adm := kadm.NewClient(client)
	g, err := members.Describe(v.ctx, client, id)
	if err != nil {
		return err
	}
	committed, err := adm.FetchOffsets(v.ctx, id)
	if err != nil {
		return err
	}
	var rows []*offsetRow
	if form.Has("to") {
		rows, err = planReset(v, adm, form, committed)
	}
	data := map[string]any{"ID": id, "Form": form, "Topics": slices.Sorted(maps.Keys(committed)), "Rows": rows}
	if g != nil {
		data["Members"] = len(g.Members)
	}
	return v.render("reset", page{Title: "Reset offsets", Section: "/groups",
		Parent: &link{Text: phrase.Shorten(id, 100), URL: groupURL(id)}, Data: data}.withError(err))
}

// planReset returns the partitions that a form selects, each with its target. These are all
// partitions of the topics in which the group has offsets.
func planReset(v *pageRequest, adm *kadm.Client, form url.Values, committed kadm.OffsetResponses) ([]*offsetRow, error) {
	partition, err := formNumber(form, "partition", 32)
	if err != nil {
		return nil, err
	}
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(committed)), func(name string) bool { return form.Get("topic") != "" && form.Get("topic") != name })
	topics := v.cluster.Reports.Ask(v.ctx, report.Request{Partitions: true, Topic: form.Get("topic")}).Topics()
	var rows []*offsetRow
	for _, name := range names {
		t := v.cluster.View().TopicByName(name)
		for n := int32(0); t != nil && int(n) < len(t.Partitions); n++ {
			if partition >= 0 && partition != int64(n) {
				continue
			}
			row := &offsetRow{Topic: name, Partition: n, Committed: -1, Log: topics[name].Led[n]}
			if o, ok := committed.Lookup(name, n); ok && o.Err == nil {
				row.Committed = o.At
			}
			if row.Log == nil {
				return nil, refuse(http.StatusServiceUnavailable, "The leader of partition %d of %s does not answer. Try again, or choose another partition.",
					n, name)
			}
			rows = append(rows, row)
		}
	}
	switch {
	case len(rows) == 0:
		return nil, refuse(http.StatusBadRequest, "The group reads no such partition. Leave the partition empty to reset all.")
	case len(rows) > resetRowsMax:
		return nil, refuse(http.StatusBadRequest, "The console resets at most %s at once. Choose one topic, or use 'tidewater group seek'.",
			plural(resetRowsMax, "partition"))
	}
	target, err := resetTarget(v, adm, form, names)
	for i := 0; err == nil && i < len(rows); i++ {
		rows[i].Target, err = target(rows[i].Log)
	}
	if err != nil {
		return nil, err
	}
	return rows, nil
}

// resetTarget returns a function that finds the offset that a form means in a partition.
func resetTarget(v *pageRequest, adm *kadm.Client, form url.Values, topics []string) (func(*report.Partition) (int64, error), error) {
	switch form.Get("to") {
	case "earliest":
		return func(p *report.Partition) (int64, error) { return p.Start, nil }, nil
	case "latest":
		return func(p *report.Partition) (int64, error) { return p.End, nil }, nil
	case "offset":
		offset, err := formNumber(form, "offset", 64)
		return func(p *report.Partition) (int64, error) {
			if offset < p.Start || offset > p.End {
				return 0, refuse(http.StatusBadRequest, "Enter an offset from %s to %s for partition %d of %s, or choose another partition.",
					formatCount(p.Start), formatCount(p.End), p.Number, p.Topic)
			}
			return offset, nil
		}, err
	case "time":
		at, err := time.Parse("2006-01-02T15:04:05", form.Get("time"))
		if err != nil {
			at, err = time.Parse("2006-01-02T15:04", form.Get("time"))
		}
		if err != nil || at.UnixMilli() < 0 {
			return nil, refuse(http.StatusBadRequest, "Enter a date and a time in UTC, such as 2026-01-31T06:00.")
		}
		// An error may concern only partitions that the form does not select.
		listed, err := adm.ListOffsetsAfterMilli(v.ctx, at.UnixMilli(), topics...)
		return func(p *report.Partition) (int64, error) {
			if o, ok := listed.Lookup(p.Topic, p.Number); ok {
				return o.Offset, o.Err
			}
			return 0, cmp.Or(err, fmt.Errorf("no offset for partition %d of %s", p.Number, p.Topic))
		}, nil
	}
	return nil, refuse(http.StatusBadRequest, "Choose where the group continues: at the earliest or the latest record, at a time, or at an offset.")
}

// resetOffsets commits the offsets of a preview. Each is "TOPIC PARTITION OFFSET".
func resetOffsets(v *pageRequest) error {
	id, offsets := v.r.PostForm.Get("id"), kadm.Offsets{}
	for _, text := range v.r.PostForm["target"] {
		o := kadm.Offset{LeaderEpoch: -1}
		if _, err := fmt.Fscanf(strings.NewReader(text), "%s %d %d", &o.Topic, &o.Partition, &o.At); err != nil || o.At < 0 {
			return refuse(http.StatusBadRequest, "The form has an invalid offset, so nothing was changed. Go back, and preview the reset again.")
		}
		offsets.Add(o)
	}
	if len(offsets) == 0 {
		return refuse(http.StatusBadRequest, "The form has no offsets. Go back, and preview the reset again.")
	}
	// The client sends nothing for a topic that the user may not see, and calls it unknown.
	if err := v.need(auth.Read, auth.Group, id); err != nil {
		return err
	}
	for _, topic := range slices.Sorted(maps.Keys(offsets)) {
		if err := v.need(auth.Read, auth.Topic, topic); err != nil {
			return err
		}
		if v.cluster.View().TopicByName(topic) == nil {
			return refuse(http.StatusNotFound, "There is no topic %s, so nothing was changed. Go back, and preview the reset again.",
				phrase.Shorten(topic, 250))
		}
	}
	adm, err := v.admin()
	if err != nil {
		return err
	}
	results, err := adm.CommitOffsets(v.ctx, id, offsets)
	done := 0
	results.Each(func(o kadm.OffsetResponse) {
		if err = cmp.Or(err, o.Err); o.Err == nil {
			done++
		}
	})
	if done > 0 {
		v.changed("reset offsets", "group", phrase.Shorten(id, 200), "partitions", done)
	}
	switch {
	case err == nil:
		return v.redirect(groupURL(id) + "&done=reset")
	case done == 0 && (errors.Is(err, kerr.UnknownMemberID) || errors.Is(err, kerr.RebalanceInProgress)):
		return refuse(http.StatusBadRequest, "The group has members, so nothing was changed. Stop its consumers, and try again.")
	}
	r := explain(err)
	return refuse(r.status, "The offsets of %s were reset. %s", plural(int64(done), "partition"), r.text)
}
