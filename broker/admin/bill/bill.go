// Package bill says which topics cause a cluster's requests to the store.
//
// Each broker counts its requests by the folder of their keys (storemeter), and finds the topic of
// a folder when it is asked. Any broker adds up the counts of all. A count is a rate: what the
// broker would send in a month, if it went on as it has since its start. Nothing survives a
// restart.
package bill

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/peer/rpc"
	"tidewater/broker/tables"
	"tidewater/catalog"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/loop"
	"tidewater/internal/objstore/storemeter"
)

const (
	month      = 730 * time.Hour
	askTimeout = 3 * time.Second
	// forgetEvery is how often the counts of deleted topics are dropped.
	forgetEvery = time.Hour
)

// Bill is the answer of GET /v1/bucket/requests.
type Bill struct {
	// Monthly has the requests of a month by topic, for its log and its tables. The key "" has all
	// others: tail objects, the cluster's metadata, tables of engines, deleted topics, and retries.
	Monthly map[string]storemeter.Requests `json:"monthly"`
	// Missing are the brokers that did not answer.
	Missing []int32 `json:"missing,omitempty"`
	// Prices are those of the broker that was asked; nil if it has none.
	Prices *storemeter.Prices `json:"-"`
}

// Service counts the requests of one broker, and asks the others. Set its fields before the first
// call. It is safe for concurrent use.
type Service struct {
	Meter   *storemeter.Meter
	Started time.Time
	Prices  *storemeter.Prices // may be nil
	View    func() *cluster.View
	// Network is nil in a cluster of one. Others returns the ids of the other brokers.
	Network rpc.Network
	Others  func() []int32
}

// Run counts requests by topic until ctx ends.
func (s *Service) Run(ctx context.Context) error {
	s.Meter.KeepAccounts(accountOf)
	return loop.Every(ctx, forgetEvery, func() { s.own() })
}

// accountOf returns the topic id in the key of a log's object, "NAMESPACE/TABLE" for a table's file
// or pointer, and "" for other keys. docs/formats/bucket.md and catalog.md have the keys.
func accountOf(key string) string {
	_, inWarehouse, ofTable := strings.Cut(key, "/warehouse/")
	if !ofTable {
		_, rest, _ := strings.Cut(key, "~")
		id, _, _ := strings.Cut(rest, "/")
		return id
	}
	if table, _, isPointer := strings.Cut(inWarehouse, ".table/"); isPointer {
		return strings.TrimPrefix(table, "catalog/")
	}
	// The table's folder ends with a part of its uuid. A list of all its files has only that folder.
	end := max(strings.LastIndex(inWarehouse, "/data/"), strings.LastIndex(inWarehouse, "/metadata/"))
	if end < 0 {
		end = strings.LastIndexByte(inWarehouse, '/')
	}
	return inWarehouse[:max(end-len("-12345678"), 0)]
}

// own returns Bill.Monthly of this broker.
func (s *Service) own() map[string]storemeter.Requests {
	owners := map[string]string{}
	for _, t := range s.View().Topics() {
		owners[t.ID.String()] = t.Name
		if settings := t.OwnSettings().Iceberg; settings.On() {
			for _, table := range snapshot.Names(tables.Ident(t.Name, settings.Namespace), t.ID) {
				// A pointer has the whole name, and a folder the beginning of a long one.
				namespace := strings.Join(table.Namespace, "/") + "/"
				owners[namespace+table.Name], owners[namespace+table.Name[:min(len(table.Name), catalog.LevelBytesMax)]] = t.Name, t.Name
			}
		}
	}
	all, factor := s.Meter.ByOwner(owners), month.Seconds()/max(time.Since(s.Started).Seconds(), 1)
	for topic, r := range all {
		all[topic] = storemeter.Requests{}.Plus(factor, r)
	}
	return all
}

// Answer answers rpc.Bill.
func (s *Service) Answer(context.Context, int32, rpc.None) ([]byte, error) {
	return json.Marshal(s.own())
}

// Read returns the requests of all brokers that answer in time.
func (s *Service) Read(ctx context.Context) Bill {
	b := Bill{Monthly: s.own(), Prices: s.Prices}
	if s.Network == nil {
		return b
	}
	ctx, stop := context.WithTimeout(ctx, askTimeout)
	defer stop()
	others := s.Others()
	b.Missing = slices.Clone(others)
	for reply := range rpc.Bill.AskAll(ctx, s.Network, others, rpc.None{}) {
		var monthly map[string]storemeter.Requests
		if reply.Err != nil || json.Unmarshal(reply.Answer, &monthly) != nil {
			continue
		}
		for topic, r := range monthly {
			b.Monthly[topic] = b.Monthly[topic].Plus(1, r)
		}
		b.Missing = slices.DeleteFunc(b.Missing, func(node int32) bool { return node == reply.Node })
	}
	return b
}
