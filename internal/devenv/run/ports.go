package run

import (
	"fmt"
	"math/rand/v2"
	"net"
	"strconv"
)

// The ports to choose from lie below those that the system assigns to outgoing connections (from
// 32768 on). Another connection could otherwise take a port before the program listens on it.
const portMin, portMax = 20000, 29000

// FreePorts finds n consecutive ports of 127.0.0.1 on which nothing listens, and returns the first.
func FreePorts(n int) (int, error) {
	for range 1000 {
		first := portMin + rand.IntN(portMax-portMin-n)
		free := 0
		for free < n && IsFree(first+free) {
			free++
		}
		if free == n {
			return first, nil
		}
	}
	return 0, fmt.Errorf("found no %d free ports in a row", n)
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
