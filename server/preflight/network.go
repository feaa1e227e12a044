package preflight

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// lookupTimeout limits the search for one host name.
const lookupTimeout = 3 * time.Second

// Address is a host:port, and the setting that names it.
type Address struct{ Setting, Addr string }

// Ports listens at all addresses at once, so that two settings with one port fail, too. root is the
// root of the file system.
func Ports(root fs.FS, all []Address) (found []Finding) {
	for _, a := range all {
		l, err := net.Listen("tcp", a.Addr)
		if err != nil {
			remedy := "set " + a.Setting + " to an address of this machine, with a port above 1023"
			if errors.Is(err, syscall.EADDRINUSE) {
				remedy = "stop the program that uses the port, or change " + a.Setting + "; if this broker runs already, there is nothing to do"
			}
			found = append(found, Finding{"port", Failed, fmt.Sprintf("%s: %v", a.Setting, err), remedy})
			continue
		}
		defer l.Close()
		_, port, _ := net.SplitHostPort(a.Addr)
		if n, _ := strconv.Atoi(port); ephemeral(root, n) {
			found = append(found,
				Finding{"port", Warning, fmt.Sprintf("%s: %s is free, but Linux may use the port for an outgoing connection", a.Setting, a.Addr),
					"add " + port + " to the sysctl net.ipv4.ip_local_reserved_ports"})
			continue
		}
		found = append(found, passed("port", "%s: %s is free", a.Setting, a.Addr))
	}
	return found
}

// ephemeral reports whether Linux may choose port for an outgoing connection.
func ephemeral(root fs.FS, port int) bool {
	var low, high int
	if _, err := fmt.Sscan(readText(root, "proc/sys/net/ipv4/ip_local_port_range"), &low, &high); err != nil || port < low || port > high {
		return false
	}
	for reserved := range strings.SplitSeq(readText(root, "proc/sys/net/ipv4/ip_local_reserved_ports"), ",") {
		n, _ := fmt.Sscanf(reserved, "%d-%d", &low, &high) // a port, or a range
		if n == 1 && port == low || n == 2 && low <= port && port <= high {
			return false
		}
	}
	return true
}

// Names checks addresses to which clients or brokers connect. Nothing has to listen there yet.
func Names(ctx context.Context, all []Address) (found []Finding) {
	for _, a := range all {
		host, _, _ := net.SplitHostPort(a.Addr)
		if host == "" || net.ParseIP(host).IsUnspecified() {
			found = append(found, Finding{"address", Warning, fmt.Sprintf("%s: other machines cannot connect to %s", a.Setting, a.Addr),
				"set " + a.Setting + " to a name or an IP address of this machine"})
			continue
		}
		if net.ParseIP(host) != nil {
			continue
		}
		lookup, stop := context.WithTimeout(ctx, lookupTimeout)
		ips, err := net.DefaultResolver.LookupHost(lookup, host)
		stop()
		if err != nil {
			found = append(found, Finding{"address", Warning, fmt.Sprintf("%s: %v", a.Setting, err), "correct " + a.Setting + ", or add the name to DNS"})
			continue
		}
		found = append(found, passed("address", "%s: %s is %s", a.Setting, host, strings.Join(ips, ", ")))
	}
	return found
}
