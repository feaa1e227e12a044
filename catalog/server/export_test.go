package server

import (
	"context"

	"tidewater/catalog"
	"tidewater/internal/limit/fair"
)

// Waiting returns how many requests wait for memory.
func (s *Server) Waiting() int { return s.memoryBudget.beyond.Waiting() }

// FillLargeRoom takes all room for large metadata, for callers without a client.
func (s *Server) FillLargeRoom() (release func()) {
	share := new(fair.Share)
	s.large.Join(share, fair.ClientOf(context.Background()))
	share.Add(largeRoomBytes)
	return share.Leave
}

// FillRoom leaves each request only its first step of memory.
func (s *Server) FillRoom() {
	var steps, beyond fair.Share
	s.memoryBudget.steps.Join(&steps, fair.Client{User: "other"})
	s.memoryBudget.beyond.Join(&beyond, fair.Client{User: "other"})
	steps.Add(s.memoryBudget.steps.Max())
	beyond.Add(1)
}

// FillDecoding leaves no client a turn to decode metadata.
func (s *Server) FillDecoding() (release func()) {
	s.memoryBudget.decoding = fair.NewTurns(1, 1)
	return s.memoryBudget.decoding.Reserve(context.Background(), fair.Client{}, 1).Release
}

// LimitNames sets the memory for the names of tables and views.
func (s *Server) LimitNames(bytes int64) { s.known.bytesMax = bytes }

// OverfillNames has the names take twice their limit, as after moves to long folders.
func (s *Server) OverfillNames() { s.known.bytes = 2 * s.known.bytesMax }

// OwnFolder is ownFolder for a table in the namespace n.
func (s *Server) OwnFolder(ctx context.Context, name, location string) (string, error) {
	return s.ownFolder(ctx, catalog.Ident{Namespace: catalog.Namespace{"n"}, Name: name}, location)
}
