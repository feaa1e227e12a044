package link

import (
	"context"
	"errors"

	"tidewater/broker/cluster"
	"tidewater/broker/peer/rpc"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/link/source"
)

// RunFetcher copies the records of the mirror partitions that this broker leads, until ctx ends.
func (s *Service) RunFetcher(ctx context.Context) error { return s.fetcher.Run(ctx) }

// GuardTrim implements kafka.Config.GuardTrim, and includes Config.GuardTrim.
func (s *Service) GuardTrim(ctx context.Context, id record.PartitionID, before record.Offset, trim func() error) error {
	if !s.open.Load() {
		return logio.ErrNotLeader // clients retry
	}
	return s.fetcher.GuardTrim(ctx, id, before, trim)
}

// copyFailure answers rpc.LinkFailure.
func (s *Service) copyFailure(_ context.Context, link string) (string, error) {
	if !s.open.Load() {
		return "", nil
	}
	return s.fetcher.Failure(link), nil
}

// watchFetchers is the job that fails while a broker cannot copy a partition.
func (s *Service) watchFetchers(ctx context.Context, l *cluster.Link, _ *source.Client) ([]string, error) {
	failure := s.fetcher.Failure(l.Name)
	if s.cfg.Network != nil {
		for _, node := range s.cfg.Others() {
			if _, up := s.cfg.Network.Up(node); up && failure == "" {
				failure, _ = rpc.AskJSON[string](ctx, &rpc.LinkFailure, s.cfg.Network, node, l.Name) // the status reports silent brokers
			}
		}
	}
	if failure != "" {
		return nil, errors.New(failure)
	}
	return nil, nil
}
