package console

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"tidewater/internal/phrase"
	"tidewater/security/auth"
)

// producersURL returns the address of the page with a partition's producers.
func producersURL(topic string, partition int32) string {
	return fmt.Sprintf("/transactions/producers?topic=%s&partition=%d", topic, partition)
}

func transactionTabs(producers bool) []link {
	return []link{{"Transactions", "/transactions", !producers}, {"Producers of a partition", "/transactions/producers", producers}}
}

// producerRow is an idempotent or transactional producer, as one partition knows it.
type producerRow struct {
	kadm.DescribedProducer
	// TxnID is empty if the producer has none, or the visitor may not describe it.
	TxnID string
}

// Open reports whether the producer has an open transaction in the partition.
func (p producerRow) Open() bool { return p.CurrentTxnStartOffset >= 0 }

// Wrote returns how old the timestamp of the producer's last batch is.
func (p producerRow) Wrote() string {
	if p.LastTimestamp < 0 {
		return "–"
	}
	return formatAgo(time.UnixMilli(p.LastTimestamp))
}

func producersPage(v *pageRequest) error {
	form := v.r.URL.Query()
	data := map[string]any{"Topic": form.Get("topic"), "Partition": cmp.Or(form.Get("partition"), "0")}
	p := page{Title: "Transactions", Section: "/transactions", Tabs: transactionTabs(true), Data: data}
	if form.Get("topic") == "" {
		return v.render("producers", p)
	}
	partition, err := formNumber(form, "partition", 32)
	if err == nil {
		err = describeProducers(v, form.Get("topic"), int32(max(partition, 0)), data)
	}
	return v.render("producers", p.withError(err))
}

// describeProducers adds the producers of a partition to the data of their page.
func describeProducers(v *pageRequest, topic string, partition int32, data map[string]any) error {
	if err := v.need(auth.Read, auth.Topic, topic); err != nil {
		return err
	}
	if t := v.cluster.View().TopicByName(topic); t == nil || int(partition) >= len(t.Partitions) {
		return refuse(http.StatusNotFound, "There is no partition %d of a topic %q. The page Topics lists all of them.", partition, phrase.Shorten(topic, 250))
	}
	adm, err := v.admin()
	if err != nil {
		return err
	}
	ctx, stop := context.WithTimeout(v.ctx, 2*partTimeout)
	defer stop()
	described, err := adm.DescribeProducers(ctx, kadm.TopicsSet{topic: {partition: {}}})
	found := described[topic].Partitions[partition]
	if err = cmp.Or(err, kafkaError(found.Err, found.ErrMessage)); err != nil {
		return err
	}
	var rows []producerRow
	for _, d := range found.ActiveProducers.Sorted() {
		rows = append(rows, producerRow{DescribedProducer: d})
	}
	// The oldest open transaction comes first, because consumers wait for it. As an unsigned number,
	// the -1 of the other producers is the largest.
	slices.SortStableFunc(rows, func(a, b producerRow) int {
		return cmp.Or(cmp.Compare(uint64(a.CurrentTxnStartOffset), uint64(b.CurrentTxnStartOffset)), cmp.Compare(b.LastTimestamp, a.LastTimestamp))
	})
	shown, pages := paginate(v, rows)
	h := verdict{Tone: "ok", Headline: "No transaction is open in " + partitionName(topic, partition) + ".",
		Detail: "It remembers " + plural(int64(len(rows)), "producer") + "."}
	if len(rows) > 0 {
		if err := nameProducers(ctx, adm, shown); err != nil {
			data["Missing"] = "Some transactional ids may be missing. " + explain(err).text
		}
		if first := rows[0]; first.Open() {
			h.Headline = fmt.Sprintf("The producer %s has a transaction open at offset %s.",
				cmp.Or(phrase.Shorten(first.TxnID, 100), fmt.Sprint(first.ProducerID)), formatCount(first.CurrentTxnStartOffset))
			h.Detail = "Consumers with read_committed read " + partitionName(topic, partition) + " only up to there, until it commits or aborts."
			if first.LastTimestamp >= 0 && time.Since(time.UnixMilli(first.LastTimestamp)) > lateAfter {
				h.Tone, h.Detail = "warn", h.Detail+" It last wrote "+first.Wrote()+". Restart it with the same transactional id, or wait for the timeout."
			}
		}
	}
	data["Health"], data["Rows"], data["Pager"] = h, shown, pages
	return nil
}

// nameProducers sets the transactional ids of some producers, as far as their coordinators answer.
func nameProducers(ctx context.Context, adm *kadm.Client, rows []producerRow) error {
	var ids []int64
	for _, p := range rows {
		ids = append(ids, p.ProducerID)
	}
	listed, err := adm.ListTransactions(ctx, ids, nil)
	for _, t := range listed {
		if i := slices.Index(ids, t.ProducerID); i >= 0 {
			rows[i].TxnID = t.TxnID
		}
	}
	return err
}
