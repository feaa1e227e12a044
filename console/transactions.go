package console

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"tidewater/console/members"
)

type transactionRow struct {
	kadm.ListedTransaction
	Tag        tag
	Open       bool
	Age        time.Duration
	Timeout    time.Duration
	Partitions string
}

// transactionStates are the states in which a transaction holds back consumers, and the others, in
// words.
var transactionStates = map[string]tag{
	"Ongoing": {"open", "accent"}, "PrepareCommit": {"committing", "accent"}, "PrepareAbort": {"aborting", "accent"},
	"PrepareEpochFence": {"aborting", "accent"},
	"CompleteCommit":    {"committed", "ok"}, "CompleteAbort": {Text: "aborted"}, "Empty": {Text: "idle"},
}

func transactionsPage(v *pageRequest) error {
	adm, err := v.admin()
	if err != nil {
		return err
	}
	ctx, stop := context.WithTimeout(v.ctx, 2*partTimeout)
	defer stop()
	listed, listErr := adm.ListTransactions(ctx, nil, nil)
	var rows []*transactionRow
	var open int64
	for _, t := range listed.Sorted() {
		row := &transactionRow{ListedTransaction: t, Tag: cmp.Or(transactionStates[t.State], tag{Text: t.State})}
		if row.Open = row.Tag.Tone == "accent"; row.Open {
			rows = slices.Insert(rows, int(open), row)
			open++
		} else {
			rows = append(rows, row)
		}
	}
	shown, pages := paginate(v, rows)
	h := verdict{Tone: "ok", Headline: "No transaction is open.", Detail: "Consumers with read_committed wait at the first record of an open transaction."}
	if open > 0 {
		h.Headline = "Open now: " + plural(open, "transaction") + "."
	}
	var ids []string
	for _, t := range shown {
		ids = append(ids, t.TxnID)
	}
	var described kadm.DescribedTransactions
	if len(ids) > 0 {
		described, err = adm.DescribeTransactions(ctx, ids...)
	}
	for _, t := range shown {
		d := described[t.TxnID]
		t.Timeout, t.Partitions = time.Duration(d.TimeoutMillis)*time.Millisecond, members.Member{Assigned: d.Topics}.Partitions()
		if t.Open && d.StartTimestamp > 0 {
			t.Age = max(time.Since(time.UnixMilli(d.StartTimestamp)), 0)
		}
		if t.Age > lateAfter {
			t.Tag.Tone, h.Tone, h.Headline = "warn", "warn", "A transaction has been open for more than a minute."
		}
	}
	data := map[string]any{"Health": h, "Rows": shown, "Pager": pages}
	if err = cmp.Or(listErr, err); err != nil {
		data["Missing"] = "Some transactions may be missing. " + explain(err).text
	}
	return v.render("transactions", page{Title: "Transactions", Section: "/transactions", Tabs: transactionTabs(false), Live: true, Data: data})
}
