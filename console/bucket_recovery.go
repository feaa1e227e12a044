package console

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"tidewater/console/report"
	"tidewater/console/widget"
	"tidewater/security/auth"
)

// This file has the parts of the page Bucket about cost and recovery.

const (
	// month is as long as the stores' price lists assume.
	month = 730 * time.Hour
	// jobsShownMax limits the jobs on the page.
	jobsShownMax = 20
)

// RestoreWindow says how far back a restore can go.
type RestoreWindow struct {
	// Length is what the broker is configured for.
	Length time.Duration
	// Oldest is the time of the oldest restore point of this incarnation, zero if it is not known.
	Oldest time.Time
}

func formatMoney(amount float64, currency string) string {
	if amount > 0 && amount < 0.005 {
		return "<0.01 " + currency
	}
	return humanize.FormatFloat("#,###.##", amount) + " " + currency
}

// costTiles estimates the monthly cost of storage, and that of requests if each broker goes on as
// since its start.
func costTiles(rs *report.Reports) []widget.Tile {
	var storage, requests float64
	var currency string
	var unpriced []int32
	for _, r := range rs.Brokers {
		b := r.Bucket
		if b == nil || b.Currency == "" || currency != "" && b.Currency != currency {
			unpriced = append(unpriced, r.Node)
			continue
		}
		currency, storage = b.Currency, storage+b.StorageCost
		requests += b.RequestCost * month.Seconds() / max(b.Uptime.Seconds(), 1)
	}
	stored := formatBytes(int64(rs.Latest(report.BucketBytes)))
	if currency == "" {
		return []widget.Tile{widget.NewTile("Records in the bucket", stored, "without tables", nil),
			widget.NewTile("Monthly cost", "–", "set bucket-prices-file for an estimate", nil)}
	}
	tiles := []widget.Tile{
		widget.NewTile("Storage per month", formatMoney(storage, currency), "for "+stored+" of records, without tables", nil),
		widget.NewTile("Requests per month", formatMoney(requests, currency), "at the rate since the brokers started", nil),
	}
	for i := 0; len(unpriced) > 0 && i < len(tiles); i++ {
		tiles[i].Note = "without " + brokerNames(unpriced) + ": set the same bucket-prices-file"
	}
	return tiles
}

// recoveryTiles say how much a restore would lose, and how far back it can go.
func recoveryTiles(v *pageRequest, rs *report.Reports) []widget.Tile {
	ctx, stop := context.WithTimeout(v.ctx, partTimeout)
	defer stop()
	window := v.cluster.RestoreWindow(ctx)
	note := "its oldest point is not known yet"
	if !window.Oldest.IsZero() {
		note = "oldest point " + formatTime(window.Oldest)
	}
	// A sample of 0 comes right after an upload. The next record is at risk again.
	return []widget.Tile{
		widget.NewTile("A restore would lose", roughSeconds(max(rs.Latest(report.BucketLag), 0.5)), "of the records of tiered topics", nil),
		widget.NewTile("Restore window", formatDuration(window.Length), note, nil),
	}
}

// lostTopicsNote names the topics that a restore would lose, and that the visitor may describe.
func lostTopicsNote(v *pageRequest) string {
	const namesMax = 10
	names := slices.DeleteFunc(v.cluster.Admin.NotInBucket(v.cluster.View()), func(name string) bool { return !v.may(auth.Describe, auth.Topic, name) })
	total := int64(len(names))
	if total == 0 {
		return ""
	}
	if total > namesMax {
		names = append(names[:namesMax], "and others")
	}
	return " It would lose records of " + plural(total, "topic") + " without tiering or uploads: " + strings.Join(names, ", ") + "."
}

type jobRow struct {
	report.Job
	Broker int32
	State  tag
}

// jobRows returns the newest jobs whose topics the visitor may describe.
func jobRows(v *pageRequest, rs *report.Reports) (rows []jobRow) {
	for _, r := range rs.Brokers {
		if r.Bucket == nil {
			continue
		}
		for _, j := range r.Bucket.Jobs {
			row := jobRow{j, r.Node, tag{"running", "accent"}}
			if j.Error != "" {
				row.State = tag{"failed", "bad"}
			} else if j.Done {
				row.State = tag{"done", "ok"}
			}
			if v.may(auth.Describe, auth.Topic, j.Topic) && v.may(auth.Describe, auth.Topic, cmp.Or(j.As, j.Topic)) {
				rows = append(rows, row)
			}
		}
	}
	slices.SortFunc(rows, func(a, b jobRow) int { return b.Began.Compare(a.Began) })
	return rows[:min(len(rows), jobsShownMax)]
}
