package server

import (
	"cmp"
	"context"
	"strings"
	"sync"

	"tidewater/broker/cluster"
	"tidewater/broker/log/partition"
	"tidewater/broker/loopback"
	"tidewater/broker/peer/rpc"
	"tidewater/console"
	"tidewater/console/connect"
	"tidewater/console/report"
	"tidewater/console/watch"
	"tidewater/internal/clientnet"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// consoleCallsMax limits the calls for reports and problems that the console has in progress to
// each other broker.
const consoleCallsMax = 8

// newConsole returns the web console. It requires a login as soon as Kafka clients or the admin API
// do.
func newConsole(b *Broker) *console.Console {
	cfg := console.Config{
		Node: b.cfg.NodeID, Build: b.cfg.Build, Hosts: b.cfg.httpHosts(), TokenFile: b.cfg.AdminTokenFile,
		Private: clientnet.IsLoopback(b.cfg.AdminAddr) || b.cfg.ConsoleAllowRemote, Log: b.log, Lines: b.lines,
		URL: b.cfg.BrowserURL(), Provider: b.cfg.OIDCClient(b.log),
		Audited: b.audit != nil,
	}
	switch {
	case b.cfg.LoginOption() != "":
		cfg.Login = console.PasswordLogin
	case b.cfg.AdminTokenFile != "":
		cfg.Login = console.TokenLogin
	}
	return console.New(cfg)
}

// openConsole connects the console with the running broker. A broker without admin-addr still
// answers the consoles of the others.
func openConsole(b *Broker) func(context.Context) error {
	return func(context.Context) error {
		var network, limited rpc.Network
		if b.network != nil {
			network, limited = b.network, loopback.Limited(b.network, consoleCallsMax)
		}
		kafka := loopback.New(b.cfg.NodeID, b.kafka, network)
		watcher, err := watch.New(b.cfg.ConsoleWatch)
		if err != nil {
			return err
		}
		reports := report.New(report.Config{
			Node: b.cfg.NodeID, Started: b.began, Network: limited, Others: b.others, Dirs: b.parts.Moves.Describe,
			Metrics: b.metrics(), Requests: b.took.Requests,
			Partitions: reportedPartitions{b}.list, Time: reportedPartitions{b}.timestamp, Awaited: reportedPartitions{b}.awaited,
			Readings: func() []report.Reading { return reportedReadings(b) }, Throttled: func() []report.Consumer { return reportedThrottles(b) },
			Jobs: func() []report.Job { return reportedJobs(b) }, WatchedLag: func() (float64, bool) { return watcher.Lag(b.ClusterID()) },
		})
		b.run("history", reports.Run)
		if b.network != nil {
			b.network.Handle(rpc.Kafka.Answer(kafka.Answer))
			b.network.Handle(rpc.Report.Answer(reports.Answer))
		}
		if b.console == nil {
			return nil
		}
		c := &console.Cluster{
			View: b.controller.View, Settings: b.controller.Settings, Admin: b.adminCluster(), Kafka: kafka, Schemas: b.schemas.Get,
			Authorizer: b.authorizer(), Logins: b.logins(), Stamp: b.users().Stamp, Reports: reports, ReadReplica: b.cfg.Replica,
		}
		c.Admin.Problems.Network, c.CheckSchema = limited, b.schemas.Check
		if b.bucket != nil {
			c.RestoreWindow = restoreWindow(b)
			c.Bucket = func() string {
				pinned, _ := b.buckets.Pinned()
				return pinned.Where.Root()
			}
		}
		if b.tables != nil {
			c.Table = b.tables.Inspect
		}
		if b.cfg.CatalogAddr != "" {
			c.Catalog = func() string {
				if strings.HasSuffix(strings.ToUpper(b.cfg.KafkaSecurity), "SSL") { // the catalog has the security of kafka-addr
					return "https://" + b.CatalogAddr()
				}
				return "http://" + b.CatalogAddr()
			}
		}
		if b.replica != nil {
			c.Source = cluster.FormatID(b.replica.SourceID())
		}
		// A read replica or a rehearsal may have the settings of its source, but it has no replicas.
		if b.bucket != nil && !b.readsOnly() {
			c.Watcher = watcher
			b.run("watch", func(ctx context.Context) error { return watcher.Run(ctx, b.ClusterID()) })
		}
		if c.Connect, err = connect.Clients(b.cfg.ConnectClusters, b.cfg.ConnectKeysFile); err != nil {
			return err
		}
		b.console.Attach(c)
		return nil
	}
}

// reportedPartitions reads a broker's partitions for its reports.
type reportedPartitions struct{ b *Broker }

// list implements report.Config.Partitions.
func (r reportedPartitions) list(topic string) (all []report.Partition) {
	var tiered map[record.PartitionID]logio.TieredSize
	if r.b.bucket != nil {
		tiered = r.b.bucket.TieredSizes()
	}
	for _, t := range r.b.controller.View().Topics() {
		if topic != "" && t.Name != topic {
			continue
		}
		// Parsing the properties takes longer than the rest, so it is done only where it is needed.
		hasTable := sync.OnceValue(func() bool { return r.b.tables != nil && r.b.controller.Settings(t).Iceberg.On() })
		for n := range int32(len(t.Partitions)) {
			id := record.PartitionID{Topic: t.ID, Partition: n}
			p := report.Partition{Topic: t.Name, Number: n}
			if t.Followed() && !r.followed(id, &p) || !t.Followed() && !r.hosted(id, tiered, &p) {
				continue
			}
			if _, ledAndTiered := tiered[id]; ledAndTiered && hasTable() {
				end, _ := r.b.tables.Pin(id)
				p.HasTable, p.TableEnd = true, int64(end)
			}
			all = append(all, p)
		}
	}
	return all
}

// hosted describes a replica, and returns false if this broker has none.
func (r reportedPartitions) hosted(id record.PartitionID, tiered map[record.PartitionID]logio.TieredSize, p *report.Partition) bool {
	h, err := r.b.parts.Get(id)
	if err != nil {
		return false
	}
	memoryStart, memoryBytes := partition.InMemory(h.Partition)
	p.DiskBytes, p.MemoryBytes = h.LocalBytes(), memoryBytes
	o, leading := h.Marks()
	if p.LogEnd = cmp.Or(int64(o.LogEnd), -1); !leading {
		return true
	}
	p.Undecided, p.Waiting = int64(o.HighWatermark-o.LastStable), partition.Uncommitted(h.Partition)
	p.Leads, p.Bytes = true, p.DiskBytes
	p.Start, p.LocalStart, p.MemoryStart, p.End = int64(o.LogStart), int64(o.LocalLogStart), int64(memoryStart), int64(o.HighWatermark)
	if size, ok := tiered[id]; ok {
		p.BucketBytes, p.BucketEnd = max(size.BucketBytes, 0), int64(r.b.bucket.End(id))
		p.Bytes = p.BucketBytes + size.WaitingBytes
	}
	return true
}

// followed describes a partition that a read replica follows, and returns false unless this broker
// serves it. All its records are in the bucket.
func (r reportedPartitions) followed(id record.PartitionID, p *report.Partition) bool {
	log, err := r.b.Partition(id)
	if err != nil {
		return false
	}
	o, err := log.Offsets()
	end := int64(o.HighWatermark)
	p.Leads, p.Start, p.LocalStart, p.MemoryStart, p.End, p.BucketEnd = true, int64(o.LogStart), end, end, end, end
	return err == nil
}

// timestamp implements report.Config.Time. It returns the newest timestamp of the record's batch.
// It passes over the markers of transactions, which no consumer waits for.
func (r reportedPartitions) timestamp(ctx context.Context, at report.Position) int64 {
	t := r.b.controller.View().TopicByName(at.Topic)
	if t == nil || ctx.Err() != nil {
		return 0
	}
	log, err := r.b.Partition(record.PartitionID{Topic: t.ID, Partition: at.Partition})
	if err != nil {
		return 0
	}
	const markersMax = 10 // in a row; after more, the time is unknown
	offset := record.Offset(at.Offset)
	for range markersMax + 1 {
		read, err := log.Read(ctx, logio.ReadRequest{Offset: offset, BytesMax: 1, MinOne: true, CurrentEpoch: -1})
		if read.Release != nil {
			defer read.Release()
		}
		if err != nil || len(read.Batches) == 0 {
			return 0
		}
		batch := record.Batch(read.Batches[0])
		if !batch.Control() {
			return max(batch.MaxTimestamp(), 0)
		}
		if offset = batch.NextOffset(); offset >= read.Offsets.HighWatermark {
			return report.OnlyMarkers
		}
	}
	return 0
}
