// Package container has what differs inside Tidewater's image: the addresses of a development
// cluster, and the health check. Outside the image it changes nothing.
package container

import (
	"fmt"
	"net"
	"os"
	"strconv"
	"strings"
)

const (
	// Variable is "true" in the image.
	Variable = "TIDEWATER_IN_IMAGE"
	// portDistance leads from the Kafka port for the host to that for other containers.
	portDistance = 10000
)

// Inside reports whether the process runs in the image.
func Inside() bool { return os.Getenv(Variable) == "true" }

// Listen returns the address that replaces a default on 127.0.0.1. A published port does not lead
// to a container's loopback interface.
func Listen(addr string) string {
	if !Inside() {
		return addr
	}
	return strings.Replace(addr, "127.0.0.1:", "0.0.0.0:", 1)
}

// Open reports whether the process runs in the image, and addr stands for all interfaces.
func Open(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	return Inside() && err == nil && (host == "" || net.ParseIP(host).IsUnspecified())
}

// Published returns where the host reaches a listen address, if it publishes the same port.
func Published(addr string) string {
	if !Open(addr) {
		return addr
	}
	_, port, _ := net.SplitHostPort(addr)
	return net.JoinHostPort("127.0.0.1", port)
}

// KafkaListeners returns the value of kafka-listeners for other containers. They need a listener of
// their own, because the one at addr sends its clients to 127.0.0.1.
func KafkaListeners(security, addr string) []string {
	_, text, _ := net.SplitHostPort(addr)
	port, _ := strconv.Atoi(text)
	if !Open(addr) || port == 0 || port+portDistance > 65535 {
		return nil
	}
	return []string{fmt.Sprintf("containers=%s://0.0.0.0:%d?advertised=%s:%[2]d", security, port+portDistance, ownHost())}
}

// ownHost returns the container's IP address, because Docker's default network resolves no names.
// With several networks it returns the host name, which each of them resolves to its own address.
func ownHost() string {
	var ips []string
	addrs, _ := net.InterfaceAddrs() // without them, the name remains
	for _, a := range addrs {
		if network, ok := a.(*net.IPNet); ok && network.IP.To4() != nil && !network.IP.IsLoopback() {
			ips = append(ips, network.IP.String())
		}
	}
	if len(ips) == 1 {
		return ips[0]
	}
	name, _ := os.Hostname()
	return name
}
