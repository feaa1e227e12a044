package run

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"strconv"
	"sync"
)

// The ports to choose from lie below those that the system assigns to outgoing connections (from
// 32768 on). Another connection could otherwise take a port before the program listens on it.
const portMin, portMax = 20000, 29000

// FreePorts finds n consecutive ports of 127.0.0.1 on which nothing listens, and returns the first.
// No other call gets them while this process runs, not even a call in another process.
func FreePorts(n int) (int, error) {
	for range 1000 {
		first := portMin + rand.IntN(portMax-portMin-n)
		free := 0
		for free < n && claim(Loopback(first+free)) && IsFree(first+free) {
			free++
		}
		if free == n {
			return first, nil
		}
	}
	return 0, fmt.Errorf("found no %d free ports in a row", n)
}

// FreeNetwork returns the first three bytes of loopback addresses, such as "127.5.9". No other call
// gets them while this process runs, not even a call in another process.
//
// Use ports below 32768 there. The system assigns higher ones to programs that listen on port 0,
// and such a program may listen on all addresses.
func FreeNetwork() (string, error) {
	for range 1000 {
		network := fmt.Sprintf("127.%d.%d", 1+rand.IntN(250), rand.IntN(250))
		if claim(net.JoinHostPort(network+".1", strconv.Itoa(portMin))) {
			return network, nil
		}
	}
	return "", errors.New("found no free loopback network: this system may only have 127.0.0.1")
}

// claims keeps the sockets of claim open: the garbage collector would close them.
var claims sync.Map

// claim reserves addr for this process, and reports false if a process has done so before. It binds
// the UDP port, which leaves the TCP port free. The system frees it when the process ends.
func claim(addr string) bool {
	socket, err := net.ListenPacket("udp", addr)
	if err != nil {
		return false
	}
	claims.Store(addr, socket)
	return true
}

// FreeAddrs sets each address to a free port of 127.0.0.1.
func FreeAddrs(addrs ...*string) error {
	first, err := FreePorts(len(addrs))
	if err != nil {
		return err
	}
	for i, addr := range addrs {
		*addr = Loopback(first + i)
	}
	return nil
}

// IsFree reports whether a program could listen on a port of 127.0.0.1.
func IsFree(port int) bool {
	l, err := net.Listen("tcp", Loopback(port))
	if err != nil {
		return false
	}
	l.Close()
	return true
}

// Loopback returns the address of a port of 127.0.0.1.
func Loopback(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }
