package memory

// Pool is one use of a broker's memory. Its value is the label in the metrics.
type Pool string

// The pools. docs/operations/memory.md says what each holds.
const (
	Requests          Pool = "requests"
	SmallRequests     Pool = "small_requests"
	Logins            Pool = "logins"
	DecodedRequests   Pool = "decoded_requests"
	FetchAnswers      Pool = "fetch_answers"
	FetchedPartitions Pool = "fetched_partitions"
	ConnectionBuffers Pool = "connection_buffers"
	ColdReads         Pool = "cold_reads"
	Answers           Pool = "answers"
	Policies          Pool = "policies"
	Proxy             Pool = "proxy"
	Catalog           Pool = "catalog"
	Registry          Pool = "registry"
	Console           Pool = "console"
	LinkFetches       Pool = "link_fetches"
	LinkMetadata      Pool = "link_metadata"

	ConsoleReads Pool = "console_reads"
	DeadLetters  Pool = "dead_letters"

	GroupMembers    Pool = "group_members"
	GroupOffsets    Pool = "group_offsets"
	Transactions    Pool = "transactions"
	Producers       Pool = "producers"
	ProxyConsumers  Pool = "proxy_consumers"
	Schemas         Pool = "schemas"
	CatalogCache    Pool = "catalog_cache"
	SharePartitions Pool = "share_partitions"
	Aborts          Pool = "aborts"
	SegmentLists    Pool = "segment_lists"

	UnwrittenBatches Pool = "unwritten_batches"
	RaftEntries      Pool = "raft_entries"
	RecentBatches    Pool = "recent_batches"
	CompactionKeys   Pool = "compaction_keys"

	BucketReads    Pool = "bucket_reads"
	BucketChunks   Pool = "bucket_chunks"
	TailUploads    Pool = "tail_uploads"
	SegmentUploads Pool = "segment_uploads"
	KeyIndexes     Pool = "key_indexes"
	TableWork      Pool = "table_work"
	ReplicaTails   Pool = "replica_tails"
	ReplicaOffsets Pool = "replica_offsets"

	SegmentBuffers  Pool = "segment_buffers"
	SegmentIndexes  Pool = "segment_indexes"
	BucketIndexes   Pool = "bucket_indexes"
	CompiledRules   Pool = "compiled_rules"
	CompiledSchemas Pool = "compiled_schemas"

	TableWorkers Pool = "table_workers"
	Transforms   Pool = "transforms"
)

const (
	mib = 1 << 20

	// CoveredMin is the smallest figure that covers all features. The code, one worker and one
	// transform do not get smaller, so a broker with less can exceed its figure.
	CoveredMin = 1 << 30
	// TotalMin is the smallest valid figure.
	TotalMin = 64 * mib
)

// rule gives the size of a pool: a fraction of the figure, within bounds in bytes. most is 0 for no
// bound.
type rule struct {
	fraction    float64
	least, most int64
	// cost is how many bytes of memory a byte of the pool takes, if that is more than one.
	cost int64
	// remedy says how to free a pool that waiting does not free. The status reports such a pool.
	remedy string
}

var rules = map[Pool]rule{
	// Clients fill these pools while their requests run.
	Requests:          {fraction: 1. / 8, least: 16 * mib},
	SmallRequests:     {fraction: 1. / 16, least: 8 * mib},
	Logins:            {fraction: 1. / 128, least: mib},
	DecodedRequests:   {fraction: 1. / 16, least: 8 * mib},
	FetchAnswers:      {fraction: 1. / 4, least: 32 * mib, cost: 2}, // read buffers have a few sizes
	FetchedPartitions: {fraction: 1. / 8, least: 16 * mib},
	ConnectionBuffers: {fraction: 1. / 32, least: 4 * mib},
	ColdReads:         {fraction: 1. / 8, least: 16 * mib},
	Answers:           {fraction: 1. / 16, least: 8 * mib},
	Policies:          {fraction: 1. / 4, least: 32 * mib},
	Proxy:             {fraction: 1. / 8, least: 16 * mib},
	Catalog:           {least: 64 * mib, cost: 8}, // four of the largest requests; it counts JSON, which is then decoded
	Registry:          {least: 128 * mib},         // four of the largest answers
	Console:           {fraction: 1. / 16, least: 64 * mib},
	LinkFetches:       {fraction: 1. / 8, least: 32 * mib},
	LinkMetadata:      {fraction: 1. / 4, least: 128 * mib},

	// These are divided into a few turns (Budget.Turns).
	ConsoleReads: {fraction: 1. / 4, least: CoveredMin / 4, most: 1024 * mib},
	DeadLetters:  {fraction: 1. / 16, least: CoveredMin / 16, most: 256 * mib},

	// Clients leave these behind. Waiting would not free them; see Budget.Exhausted.
	GroupMembers:   {fraction: 1. / 16, least: 16 * mib, remedy: "stop the consumers that nobody needs"},
	GroupOffsets:   {fraction: 1. / 8, least: 32 * mib, remedy: "delete unused groups"},
	Transactions:   {fraction: 1. / 32, least: 8 * mib, remedy: "let applications reuse their transactional ids"},
	Producers:      {fraction: 1. / 16, least: 64 * mib, remedy: "let applications reuse their producers, lower producer.id.expiration.ms"},
	ProxyConsumers: {fraction: 1. / 32, least: 4 * mib},
	Schemas:        {fraction: 1. / 8, least: CoveredMin / 8, most: 512 * mib}, // the API fills only half
	CatalogCache:   {fraction: 1. / 16, least: CoveredMin / 16},

	// Only retention frees these.
	Aborts:       {fraction: 1. / 32, least: CoveredMin / 32, remedy: "shorten the retention of topics with many aborted transactions"},
	SegmentLists: {fraction: 1. / 64, least: CoveredMin / 64},

	// Share groups fill this pool while their members are connected.
	SharePartitions: {fraction: 1. / 32, least: 16 * mib},

	// The first three count the same bytes. Only UnwrittenBatches is shared fairly, so it must be full
	// before RaftEntries and the journal are (replicas.pendingMax).
	UnwrittenBatches: {fraction: 3. / 16, least: 24 * mib, most: 512 * mib},
	RaftEntries:      {fraction: 1. / 4, least: 32 * mib},
	RecentBatches:    {fraction: 1. / 8, least: 16 * mib},
	CompactionKeys:   {fraction: 1. / 16, least: 8 * mib},

	BucketReads:    {fraction: 1. / 16, least: 8 * mib},
	BucketChunks:   {fraction: 1. / 16, least: 8 * mib},
	TailUploads:    {fraction: 1. / 16, least: 16 * mib}, // at least two objects
	SegmentUploads: {fraction: 1. / 8, least: 32 * mib},
	KeyIndexes:     {fraction: 1. / 8, least: 16 * mib},
	TableWork:      {fraction: 1. / 8, least: CoveredMin / 8}, // it also limits the files that tables can read
	ReplicaTails:   {fraction: 1. / 8, least: 16 * mib},
	ReplicaOffsets: {fraction: 1. / 4, least: 32 * mib}, // GroupOffsets of two brokers of the source

	// These caches do not grow with the figure. They are pools so that they can shrink.
	SegmentBuffers:  {least: 136 * mib}, // all spare buffers of a segment.Cache
	SegmentIndexes:  {least: 32 * mib},
	BucketIndexes:   {least: 32 * mib},
	CompiledRules:   {least: 64 * mib},
	CompiledSchemas: {least: 64 * mib},

	// Child processes. The broker's heap gets what they do not use.
	TableWorkers: {fraction: 1. / 4, least: CoveredMin / 4},
	Transforms:   {fraction: 1. / 3, least: CoveredMin / 3},
}

func (r rule) size(total int64) int64 {
	size := max(int64(r.fraction*float64(total)), r.least)
	if r.most > 0 {
		return min(size, r.most)
	}
	return size
}

// ConnectionsMax returns how many Kafka connections fit into a quarter of total. An idle one with
// TLS takes about 64 KiB.
func ConnectionsMax(total int64) int { return int(max(total, CoveredMin) / 4 / (64 << 10)) }

// ReplicasMax returns how many replicas of partitions fit into an eighth of total. An idle one
// takes less than 32 KiB.
func ReplicasMax(total int64) int { return int(max(total, CoveredMin) / 8 / (32 << 10)) }
