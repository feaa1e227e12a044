package kafkaconfig

import (
	"fmt"
	"maps"
	"syscall"
	"time"

	"tidewater/internal/limit/memory"
)

// The properties whose values depend on more than their text.
const (
	initialDelayProperty = "group.initial.rebalance.delay.ms"
	connectionsProperty  = "max.connections"
)

// GroupDelay returns how long a new group waits for more members: the property if it is set, and
// otherwise the broker's own setting.
func (b Broker) GroupDelay(setting time.Duration) time.Duration {
	if _, set := b[initialDelayProperty]; set {
		return b.Millis(initialDelayProperty)
	}
	return setting
}

// ConnectionsMax leaves a quarter of the files that the process may open to segments, journals and
// other brokers: a crowd of clients must not keep the broker from its disk. The default also
// fits the setting memory.
func (b Broker) ConnectionsMax(memoryBytes int64) int {
	n := int(b.Int(connectionsProperty))
	if _, set := b[connectionsProperty]; !set {
		n = min(n, memory.ConnectionsMax(memoryBytes))
	}
	var files syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files); err != nil {
		return n // not known: the accept that finds none is tried again
	}
	return int(min(uint64(n), uint64(files.Cur)/4*3))
}

// InEffect returns a copy of the properties with the results of GroupDelay and ConnectionsMax.
func (b Broker) InEffect(groupDelay time.Duration, memoryBytes int64) map[string]string {
	all := map[string]string{}
	maps.Copy(all, b)
	all[initialDelayProperty], all[connectionsProperty] = fmt.Sprint(b.GroupDelay(groupDelay).Milliseconds()), fmt.Sprint(b.ConnectionsMax(memoryBytes))
	return all
}
