// Package restored works out what the partitions of a restored cluster begin with:
// their producer state, and how the transactions end that are open in their logs.
//
//	tiering/restore ▸ logs as the bucket has them ▸ replay ▸ open transactions
//	                                 ▲                              ▼
//	                                 └── markers ◂ outcomes ◂ __transaction_state
//
// The logs come back to moments that differ by up to a second: one has the marker of a
// transaction, another only its records. Their producers are refused from now on, so
// nobody would end them. Each gets its marker here, before the new incarnation is
// complete: the restored logs have no open transaction, whoever reads or restores them
// next. Which marker, package txn decides. Only a promote that has everything of its source
// leaves them open (Config.KeepOpen). It stores which transactions are committed so far, and a
// later restore aborts none of those.
//
// A committed transaction may lack records in a partition if the log ends before the transaction's
// marker there. The restore aborts it in all partitions, with those that build on it (whole.go,
// offsets.go). Plan.Aborted names them. The fork lists their records for tables
// (aborted_records.go).
//
// If that is not possible or not wanted (Config.KeepPartial), Plan.Lost names each such part, if
// the bucket proves the commit: by a marker in any log, or by the decision. Without proof, clients
// have deleted all that the transaction wrote elsewhere, so no reader can see a part of it. Records
// that clients or retention deleted are not lost.
//
// A restore to a past time first moves the ends of logs up, so that committed transactions are
// whole (extend.go).
//
// There is no loop and no lock. A restore that dies on the way starts again from the beginning.
package restored
