package locate

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// ErrAdvertised means that a broker's advertised address is wrong for this machine.
var ErrAdvertised = errors.New("an address that the cluster advertises does not lead to it from here; correct kafka-advertised, " +
	"or use another listener, such as port 19092 between containers")

// broker is the answer of one broker.
type broker struct {
	listing
	addr   string   // as dialed
	others []string // the advertised addresses of all live brokers
}

// describe asks the broker at addr. It dials no advertised address, which may be wrong for this
// machine.
func (c *Cluster) describe(ctx context.Context, addr string) (*broker, error) {
	ctx, stop := context.WithTimeout(ctx, askTimeout)
	defer stop()
	k, err := kgo.NewClient(append(slices.Clone(c.Kafka), kgo.SeedBrokers(addr), kgo.WithContext(ctx))...)
	if err != nil {
		return nil, err
	}
	defer k.Close()
	req := kmsg.NewPtrDescribeClusterRequest()
	req.UnknownTags.Set(Tag, nil)
	resp, err := req.RequestWith(ctx, k.SeedBrokers()[0])
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err != nil {
		if ctx.Err() != nil {
			err = ctx.Err()
		}
		return nil, err
	}
	b := &broker{addr: addr, listing: listing{Identity: Identity{ID: resp.ClusterID}}}
	resp.UnknownTags.Each(func(tag uint32, value []byte) {
		if tag == Tag {
			err = json.Unmarshal(value, &b.listing)
		}
	})
	for _, other := range resp.Brokers {
		b.others = append(b.others, net.JoinHostPort(other.Host, strconv.Itoa(int(other.Port))))
	}
	return b, err
}

// first returns the answer of the first of Brokers that has one.
func (c *Cluster) first(ctx context.Context) (*broker, error) {
	if c.seed != nil {
		return c.seed, nil
	}
	var faults []error
	for _, addr := range c.Brokers {
		b, err := c.describe(ctx, addr)
		if err == nil {
			c.seed = b
			return b, nil
		}
		if faults = append(faults, err); errors.Is(err, kerr.SaslAuthenticationFailed) {
			return nil, fmt.Errorf("log in at %s: %w", addr, err)
		}
	}
	return nil, fmt.Errorf("no broker answers at %s: %w", strings.Join(c.Brokers, ","), errors.Join(faults...))
}

// members yields seed, and then asks the other brokers of its cluster, one at a time.
func (c *Cluster) members(ctx context.Context, seed *broker) iter.Seq2[*broker, error] {
	return func(yield func(*broker, error) bool) {
		if !yield(seed, nil) {
			return
		}
		for _, addr := range seed.others {
			if addr == seed.addr {
				continue
			}
			b, err := c.member(ctx, seed, addr)
			if err != nil {
				b, err = nil, fmt.Errorf("broker %s: %w", addr, err)
			}
			if !yield(b, err) {
				return
			}
		}
	}
}

// member asks the broker at an address that seed advertises.
func (c *Cluster) member(ctx context.Context, seed *broker, addr string) (*broker, error) {
	if isLoopback(hostOf(addr)) && !isThisMachine(ctx, hostOf(seed.addr)) {
		return nil, cmp.Or(ctx.Err(), ErrAdvertised)
	}
	b, err := c.describe(ctx, addr)
	// A broker of an earlier build sends only the ID.
	if err == nil && (b.ID != seed.ID || b.Listeners != nil && seed.Listeners != nil && b.Identity != seed.Identity) {
		return nil, fmt.Errorf("it belongs to %s: %w", b.Identity, ErrAdvertised)
	}
	return b, err
}

// CheckAdvertised returns ErrAdvertised if a Kafka client would reach another cluster. The client's
// own check (KIP-1242) retries for long, and mistakes a restored copy for its source. Brokers that
// do not answer soon are skipped.
func (c *Cluster) CheckAdvertised(ctx context.Context) error {
	ctx, stop := context.WithTimeout(ctx, compareTimeout)
	defer stop()
	if seed, _ := c.first(ctx); seed != nil {
		for _, err := range c.members(ctx, seed) {
			if errors.Is(err, ErrAdvertised) {
				return err
			}
		}
	}
	return nil
}

// CheckLoopback is CheckAdvertised for the addresses that lead to this machine. It is cheap enough
// for every command: usually it asks only one broker.
func (c *Cluster) CheckLoopback(ctx context.Context) error {
	if c.Defaults != nil {
		return nil
	}
	ctx, stop := context.WithTimeout(ctx, compareTimeout)
	defer stop()
	seed, _ := c.first(ctx)
	if seed == nil || slices.Contains(seed.others, seed.addr) {
		return nil
	}
	for _, addr := range seed.others {
		if !isLoopback(hostOf(addr)) {
			continue
		}
		if _, err := c.member(ctx, seed, addr); errors.Is(err, ErrAdvertised) {
			return fmt.Errorf("broker %s: %w", addr, err)
		}
	}
	return nil
}

// urls returns where a client that has dialed a host may reach l, the likeliest first. local says
// that this host is the client's own machine.
func (l listener) urls(dialed string, local bool) (urls []string) {
	hosts := []string{dialed, l.Host}
	switch {
	case l.Host == "" || net.ParseIP(l.Host).IsUnspecified():
		hosts = []string{dialed}
	case isLoopback(l.Host) && !local:
		return nil
	case isLoopback(l.Host):
		hosts = []string{l.Host, dialed} // the certificate may have only the dialed name
	}
	scheme := "http://"
	if l.TLS {
		scheme = "https://"
	}
	for _, host := range slices.Compact(hosts) {
		urls = append(urls, scheme+net.JoinHostPort(host, l.Port))
	}
	return urls
}

// hostOf returns the host of an address, whose port is optional.
func hostOf(addr string) string {
	if host, _, err := net.SplitHostPort(addr); err == nil {
		return host
	}
	return strings.Trim(addr, "[]")
}

func isLoopback(host string) bool { return host == "localhost" || net.ParseIP(host).IsLoopback() }

// isThisMachine reports whether all addresses of a host are this machine's.
func isThisMachine(ctx context.Context, host string) bool {
	ips, err := net.DefaultResolver.LookupIP(ctx, "ip", host)
	own, _ := net.InterfaceAddrs() // without them, only loopback counts
	return err == nil && !slices.ContainsFunc(ips, func(ip net.IP) bool {
		return !ip.IsLoopback() && !ip.IsUnspecified() && !slices.ContainsFunc(own, func(a net.Addr) bool {
			network, ok := a.(*net.IPNet)
			return ok && network.IP.Equal(ip)
		})
	})
}
