package worker

import (
	"context"
	"net"
	"testing"
	"time"
)

func TestAbandonedTasksDelayOnlyTheirUser(t *testing.T) {
	a := abandonedTasks{byUser: map[string]int{}}
	connect := func() (broker, worker *net.UnixConn) {
		broker, file, err := socketPair()
		worker = must(socketOf(must(file, err)))
		t.Cleanup(func() { _, _ = broker.Close(), worker.Close() })
		return broker, worker
	}
	begin := func(user string) (ctx context.Context, broker *net.UnixConn, end func()) {
		broker, worker := connect()
		ctx, end = a.begin(user, worker)
		return ctx, broker, end
	}
	var ends []func()
	for range abandonedMax {
		ctx, broker, end := begin("eve")
		_ = broker.Close()
		<-ctx.Done()
		ends = append(ends, end)
	}

	began := make(chan func())
	_, worker := connect()
	go func() { _, end := a.begin("eve", worker); began <- end }()
	other, broker, end := begin("bob")
	must(broker.Write([]byte("a reply is no hang-up")))
	select {
	case <-began:
		t.Fatal("a new task passes the abandoned ones of its user")
	case <-other.Done():
		t.Fatal("a task ends although its socket is open")
	case <-time.After(3 * hangUpEvery):
	}
	end()

	// A task that is abandoned while it waits does not wait any longer.
	broker, worker2 := connect()
	_ = broker.Close()
	ctx, end := a.begin("eve", worker2)
	if ctx.Err() == nil {
		t.Error("an abandoned task may run")
	}
	end()

	for _, end := range ends {
		end()
	}
	if (<-began)(); len(a.byUser) != 0 {
		t.Errorf("tasks are left: %v", a.byUser)
	}
}
