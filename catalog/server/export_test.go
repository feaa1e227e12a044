package server

// Waiting returns how many requests wait for memory.
func (s *Server) Waiting() int { return s.memoryBudget.beyond.Waiting() }
