package link

import (
	"context"
	"fmt"
	"strings"
	"unicode"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/broker/loopback"
	"tidewater/link/source"
)

// printable shortens a text that may quote the source, and keeps it from controlling a terminal.
func printable(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return ' '
	}, fmt.Sprintf("%.1000s", text))
}

// clusterID returns the id that the source reports.
func clusterID(ctx context.Context, from kmsg.Requestor) (string, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{} // nil would be all
	resp, err := req.RequestWith(ctx, from)
	if err != nil {
		return "", fmt.Errorf("reach the source: %w", err)
	}
	return loopback.Text(resp.ClusterID), nil
}

// checkCluster returns an error unless the link's addresses still lead to its source.
func checkCluster(ctx context.Context, l *cluster.Link, from *source.Client) error {
	id, err := clusterID(ctx, from)
	if err == nil && id != l.SourceCluster {
		err = fmt.Errorf("the source's addresses lead to cluster %.64q instead of %q: correct them with 'tidewater link alter %s --source'",
			id, l.SourceCluster, l.Name)
	}
	return err
}
