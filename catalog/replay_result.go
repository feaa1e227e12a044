package catalog

// ReplayResult is the answer of Tidewater's catalog to one request for a replay of dead letters.
type ReplayResult struct {
	// Moved is the number of letters that this request has given a row.
	Moved int64 `json:"moved"`
	// More means that the client must repeat the request, to have further letters examined.
	More bool `json:"more"`
	// Left is the number of dead letters that stay. It is 0 while More is true.
	Left int64 `json:"left"`
}
