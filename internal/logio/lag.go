package logio

// Lag returns how many offsets of the log [start, end) a reader has yet to read. next is the
// reader's position, and negative if it has none. Deleted records do not count. Commands, console
// and metrics all use this function, for groups and for tables.
func Lag[T ~int64](start, end, next T) T { return max(end-max(next, start, 0), 0) }
