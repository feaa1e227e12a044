package server

import (
	"context"
	"errors"
	"slices"
	"time"

	"tidewater/broker/log/multiraft"
)

// closeTimeout limits how long Close waits for current requests.
const closeTimeout = 5 * time.Second

// farewell is how long the broker still answers clients after it has transferred its partitions.
// The answers name the new leaders. If a connection is closed instead, the client has to ask for
// metadata, and some clients do that only every few seconds.
const farewell = 500 * time.Millisecond

// handOver transfers the leadership of all groups to other brokers. It reports whether this broker
// led any partition.
func (b *Broker) handOver() bool {
	return b.partitions != nil && b.partitions.HandOver(b.member.Place.Replica)
}

// lastUploadTimeout bounds the upload of Shutdown, so that a bucket that is down delays no restart
// for long.
const lastUploadTimeout = 2 * time.Second

// Shutdown uploads the newest records of tiered topics and the newest metadata, and then closes b.
// An operator who stops the clients and then the brokers expects a restore to have everything. The
// upload comes first, because only leaders upload, and Close transfers leadership.
func (b *Broker) Shutdown() error { return b.shutdown(lastUploadTimeout) }

func (b *Broker) shutdown(uploadTimeout time.Duration) error {
	if b.bucket != nil && b.bucket.Connected() && !b.bucket.Fenced() && b.Err() == nil {
		ctx, stop := context.WithTimeout(context.Background(), uploadTimeout)
		defer stop()
		if err := b.bucket.Flush(ctx); err != nil {
			b.log.Warn("failed to upload the newest records or metadata before the stop; they stay on the disk", "error", err)
		}
	}
	return b.Close()
}

// Close stops serving, ends the loops, and closes everything. Acked records are on
// disk already, so nothing is lost if the process is killed meanwhile.
func (b *Broker) Close() error {
	b.ready.Store(false)
	b.proxy.Close() // its consumers commit through the Kafka API
	var errs []error
	if b.dataDirs != nil && b.handOver() && b.kafka != nil {
		<-time.After(farewell)
	}
	ctx, stop := context.WithTimeout(context.Background(), closeTimeout)
	defer stop()
	if b.kafka != nil {
		errs = append(errs, b.kafka.Close(ctx))
	}
	if b.dataDirs != nil {
		b.handOver() // leadership that has come back since
	}
	for _, s := range b.http {
		errs = append(errs, s.Close(ctx))
	}
	b.audit.Flush()
	b.cancel(errClosing)
	errs = append(errs, b.loops.Wait())
	for _, p := range slices.Backward(b.opened) {
		if p.Close != nil {
			p.Close()
		}
	}
	b.opened = nil
	// The order of the rest is written by hand. The partitions and the controller save their state
	// while the Raft groups run, and they close, like the coordinators, when no group calls them.
	if b.partitions != nil {
		b.partitions.WriteAll(ctx)
	}
	if b.controller != nil && b.dataDirs != nil {
		errs = append(errs, b.checkpoint())
	}
	if b.dataDirs != nil {
		errs = append(errs, b.dataDirs.Close())
	}
	if b.member != nil {
		errs = append(errs, b.member.Close())
	}
	if b.coordinators != nil {
		b.coordinators.Close()
	}
	if b.partitions != nil {
		b.partitions.Close()
	}
	if b.controller != nil {
		errs = append(errs, b.controller.Close())
	}
	errs = append(errs, b.closeDirs())
	return errors.Join(errs...)
}

// checkpoint saves the controller's state and releases its log, so that the next start has to read
// less of the journal.
func (b *Broker) checkpoint() error {
	if err := b.controller.Checkpoint(); err != nil && !errors.Is(err, multiraft.ErrStopped) {
		return err
	}
	return nil
}
