package cluster

// Switch is a cutover or a rollback that is under way. The next leader of the controller continues
// it at Step.
type Switch struct {
	// ID is the same in all topics that move together.
	ID   uint64     `cbor:"1,keyasint,omitempty"`
	Step SwitchStep `cbor:"2,keyasint,omitempty"`
	// DeadlineMs is when the steps are undone, in ms since the Unix epoch.
	DeadlineMs int64 `cbor:"3,keyasint,omitempty"`
	// QuietMs, NoBlock and Force are the flags of the command.
	QuietMs int64 `cbor:"4,keyasint,omitempty"`
	NoBlock bool  `cbor:"5,keyasint,omitempty"`
	Force   bool  `cbor:"6,keyasint,omitempty"`
	// AcceptGap and TimeoutMs are flags, too. Each progress of a rollback moves its deadline.
	AcceptGap bool  `cbor:"7,keyasint,omitempty"`
	TimeoutMs int64 `cbor:"8,keyasint,omitempty"`
	// Attempt rises when a process takes the work over, and fences the one before.
	Attempt int32 `cbor:"9,keyasint,omitempty"`
	// Sealed ends the copying, so that a cutover can read the final ends of the logs.
	Sealed bool `cbor:"10,keyasint,omitempty"`
	// Suspended is set by a restore, a promote or a recovery. The move may have ended long ago, so it
	// does not run until a user repeats its command.
	Suspended bool `cbor:"11,keyasint,omitempty"`
}

// SourceWriter has the producer ids that a rollback uses at the source.
type SourceWriter struct {
	RecordsID int64 `cbor:"1,keyasint"`
	MarkersID int64 `cbor:"2,keyasint"`
	// Epoch belongs to RecordsID. It counts the rollbacks that were undone.
	Epoch int16 `cbor:"3,keyasint,omitempty"`
}

// SwitchStep names a step of a cutover or a rollback. The controller only stores it.
type SwitchStep string

// SourceBlock has what is needed to lift the block of a source topic's writes.
type SourceBlock struct {
	// Before has the topic's own values of the blocking properties. It had none for those missing.
	Before map[string]string `cbor:"1,keyasint,omitempty"`
	// SinceMs is when the block was stored, in ms since the Unix epoch.
	SinceMs int64 `cbor:"2,keyasint"`
}
