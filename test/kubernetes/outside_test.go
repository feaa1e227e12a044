//go:build kubernetes

package kubernetes

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"os"
	"runtime"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
	"golang.org/x/sys/unix"
)

// dialOutside connects from the network namespace that has no route to pods and Services.
func dialOutside(address string) (conn net.Conn, err error) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // never unlocked, so the thread ends with this goroutine
		var namespace *os.File
		if namespace, err = os.Open("/run/netns/outside"); err != nil {
			return
		}
		defer namespace.Close()
		if err = unix.Setns(int(namespace.Fd()), unix.CLONE_NEWNET); err == nil {
			conn, err = net.DialTimeout("tcp", address, 5*time.Second)
		}
	}()
	<-done
	return conn, err
}

// useFromOutside gives each broker's Service an address from first on, as a cloud would. A client
// outside then writes to each of the topic's partitions, which all brokers lead.
func (c cluster) useFromOutside(brokers, first int, topic string, partitions int32, user, password string) {
	c.Helper()
	addresses := map[string]string{}
	for id := range brokers {
		ip := fmt.Sprint("192.0.2.", first+id)
		addresses[c.pod(id)+".kafka.example:9094"] = ip + ":9094"
		c.kubectl("patch", "service", c.pod(id)+"-ext", "--subresource=status", "-p", `{"status": {"loadBalancer": {"ingress": [{"ip": "`+ip+`"}]}}}`)
	}
	if conn, err := dialOutside(c.pods()[0].Status.PodIP + ":9092"); err == nil {
		conn.Close()
		c.Fatal("the client is not outside: it reaches a pod")
	}
	dial := func(ctx context.Context, _, address string) (net.Conn, error) {
		if addresses[address] == "" {
			return nil, fmt.Errorf("%s does not resolve outside", address)
		}
		conn, err := dialOutside(addresses[address])
		if err != nil {
			return nil, err
		}
		config := c.tls.Clone()
		config.ServerName, _, _ = net.SplitHostPort(address)
		return tls.Client(conn, config), nil
	}
	k, err := kgo.NewClient(kgo.SeedBrokers(c.pod(0)+".kafka.example:9094"), kgo.Dialer(dial), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.SASL(scram.Auth{User: user, Pass: password}.AsSha512Mechanism()), kgo.ConsumeTopics(topic))
	c.check(err)
	defer k.Close()
	ctx, stop := context.WithTimeout(c.Context(), patience)
	defer stop()
	for p := range partitions {
		c.check(k.ProduceSync(ctx, &kgo.Record{Topic: topic, Partition: p, Key: []byte("outside"), Value: []byte(`{"n": -1}`)}).FirstErr())
	}
	for left := partitions; left > 0; c.check(ctx.Err()) {
		k.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
			if string(r.Key) == "outside" {
				left--
			}
		})
	}
}
