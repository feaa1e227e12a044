// Package memory owns the memory of a broker. An operator gives one figure, which covers the broker
// and its child processes. The table in pools.go divides it, and a Governor watches the total.
//
// The pools add up to more than the figure, because few are full at once. One common semaphore
// would deadlock: a request to the proxy holds memory while it produces. So each pool has its own
// limit, and the Governor measures what is really in use:
//
//	|◂──────────────────────────── the figure ───────────────────────────▸|
//	| live data         | free         | garbage | children | code | slack |
//	|◂────────── limit of Go's runtime ─────────▸|
//
// The pools that clients fill grow only into the free part. When that is gone, the clients that
// hold much wait, and the others go on (fair.Limit.SetSoftMax). Caches and spare buffers shrink
// then, down to an eighth (Budget.Shrinkable). No reader waits for space in a cache, so a small
// cache only costs time.
//
// What clients leave behind does not shrink, and its limits also add up to more than the figure. If
// it nearly fills the memory, Budget.Exhausted stops its growth. If it is scattered over the heap,
// its owners move it (Budget.OnFragmented).
//
// Pools rest on estimates. If the measured memory still comes close to the figure, the last resort
// is to close the connections of the largest client (Budget.OnOverload), and to end the work in
// Budget.Optional. Work that is larger than its pool asks Budget.HasRoom or Budget.Claim first.
// In the last part of the figure, all pools pause large reservations until the next collection.
//
// Budget.mu is a leaf. Governor.Run has the only loops. Nothing is stored.
package memory
