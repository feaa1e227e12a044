package container

import (
	"errors"
	"strings"
	"testing"
)

func TestOnlyTheImageLeavesLoopback(t *testing.T) {
	const loopback, all = "127.0.0.1:9092", "0.0.0.0:9092"
	for value, want := range map[string]string{"": loopback, "false": loopback, "true": all} {
		t.Setenv(Variable, value)
		addr := Listen(loopback)
		more := strings.Join(KafkaListeners("SASL_SSL", addr), ",")
		if addr != want || Published(addr) != loopback || strings.HasPrefix(more, "containers=SASL_SSL://0.0.0.0:19092?") != (want == all) {
			t.Errorf("%s=%s: listens on %s and %q, published as %s", Variable, value, addr, more, Published(addr))
		}
		if more := KafkaListeners("PLAINTEXT", loopback); more != nil {
			t.Errorf("a user has chosen loopback, and gets %s", more)
		}
	}
}

func TestHealthIsThatOfTheFirstServer(t *testing.T) {
	t.Setenv(Variable, "true")
	t.Chdir(t.TempDir()) // the path of a socket must be short
	serve := func(state error) func() {
		stop, err := ServeHealth("socket", func() error { return state })
		if err != nil {
			t.Fatal(err)
		}
		return stop
	}
	stop := serve(errors.New("no controller"))
	serve(nil)()
	if err := CheckHealth("socket"); err == nil || !strings.Contains(err.Error(), "no controller") {
		t.Errorf("a broker without a controller: %v", err)
	}
	if stop(); CheckHealth("socket") == nil {
		t.Error("healthy without a server")
	}
	defer serve(nil)()
	if err := CheckHealth("socket"); err != nil {
		t.Error(err)
	}
}
