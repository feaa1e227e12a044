package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/devenv/s3"
	"tidewater/test/e2e/docs/docpage"
)

// runFixture is the part of fixtures.sh that is written in Go. The arguments are one of:
//
//	block TEXT FILE                   print the block of a page that has the text
//	shown TEXT FILE                   fail unless standard input has the lines of that block
//	store DIR CERTIFICATE KEY-FILE    serve a store with TLS on port 443
//	commit GROUP TOPIC NUMBER OFFSET  commit an offset in a partition, also one above its end
func runFixture(ctx context.Context, args []string) error {
	switch {
	case args[0] == "block" && len(args) == 3:
		text, err := readBlock(args[1], args[2])
		fmt.Print(text)
		return err
	case args[0] == "shown" && len(args) == 3:
		return compareBlock(args[1], args[2])
	case args[0] == "store" && len(args) == 4:
		return serveStore(ctx, args[1], args[2], args[3])
	case args[0] == "commit" && len(args) == 5:
		return commit(ctx, args[1], args[2], args[3], args[4])
	}
	return fmt.Errorf("unexpected arguments %q; select pages with -only", args)
}

func readBlock(text, file string) (string, error) {
	content, err := os.ReadFile(file)
	if err != nil {
		return "", err
	}
	page, err := docpage.Parse(file, string(content))
	if err != nil {
		return "", err
	}
	b, err := findBlock(page, text)
	return b.Text, err
}

func compareBlock(text, file string) error {
	shown, err := readBlock(text, file)
	if err != nil {
		return err
	}
	output, err := io.ReadAll(os.Stdin)
	if err != nil {
		return err
	}
	s := &step{Command: docpage.Command{Output: strings.Split(strings.TrimSpace(shown), "\n")}, varies: true}
	return outputError(missingLines(s, nil, string(output)), string(output))
}

// commit does what a consumer does, and what `tidewater group seek` refuses.
func commit(ctx context.Context, group, topic, partition, offset string) error {
	o := kadm.Offset{Topic: topic, LeaderEpoch: -1}
	if _, err := fmt.Sscan(partition+" "+offset, &o.Partition, &o.At); err != nil {
		return err
	}
	client, err := kadm.NewOptClient(kgo.SeedBrokers("127.0.0.1:9092"))
	if err != nil {
		return err
	}
	defer client.Close()
	return client.CommitAllOffsets(ctx, group, kadm.Offsets{topic: {o.Partition: o}})
}

// serveStore serves the development store as the pages address AWS S3: with TLS, with the buckets
// logs and lake, and with the keys KEY and SECRET. It listens on all addresses of the page's
// network namespace.
func serveStore(ctx context.Context, dir, certificate, keyFile string) error {
	for _, bucket := range []string{"logs", "lake"} {
		if err := os.MkdirAll(filepath.Join(dir, bucket), 0o755); err != nil {
			return err
		}
	}
	// Not on loopback, where the store refuses foreign host names.
	store, err := s3.Open(s3.Config{Dir: dir, Addr: "10.0.0.1:0", AccessKey: "KEY", SecretKey: "SECRET", NoSync: true})
	if err != nil {
		return err
	}
	defer store.Close()
	target, err := url.Parse(store.Endpoint())
	if err != nil {
		return err
	}
	front := &http.Server{Addr: ":443", Handler: httputil.NewSingleHostReverseProxy(target)}
	defer context.AfterFunc(ctx, func() { _ = front.Close() })()
	if err := front.ListenAndServeTLS(certificate, keyFile); ctx.Err() == nil {
		return err
	}
	return nil
}
