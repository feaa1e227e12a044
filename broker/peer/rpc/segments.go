package rpc

import (
	"context"
	"fmt"
	"io"

	"tidewater/broker/peer"
	"tidewater/internal/record"
)

// AskSegments opens a stream with the segments of a partition from a replica on another broker.
// What the request and the stream hold is up to the replicas (docs/formats/raft-snapshot.md). The
// caller closes the stream.
func AskSegments(ctx context.Context, n *peer.Network, node int32, id record.PartitionID, request []byte) (io.ReadCloser, error) {
	return n.Stream(ctx, node, methodSegments, encodeSegments(id, request))
}

// AnswerSegments returns what peer.Network.HandleStream takes: serve answers AskSegments.
func AnswerSegments(serve func(ctx context.Context, from int32, id record.PartitionID, request []byte, w io.Writer) error) (peer.Method, peer.StreamHandler) {
	return methodSegments, func(ctx context.Context, from int32, request []byte, w io.Writer) error {
		id, request, err := decodeSegments(request)
		if err != nil {
			return err
		}
		return serve(ctx, from, id, request, w)
	}
}

// encodeSegments puts the partition before a replica's request.
func encodeSegments(id record.PartitionID, request []byte) []byte {
	return append(readRequest.encode(ReadRequest{ID: id}), request...)
}

func decodeSegments(b []byte) (record.PartitionID, []byte, error) {
	c := newMessage(b)
	r := c.readRequest()
	rest := c.Rest() // the replica's request
	if err := c.end(); err != nil {
		return r.ID, nil, fmt.Errorf("segments: %w", err)
	}
	return r.ID, rest, nil
}
