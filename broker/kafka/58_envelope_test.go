package kafka

import (
	"context"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/auditlog"
	"tidewater/security/auth"
)

func TestCallsThatExpand(t *testing.T) {
	long := strings.Repeat(`\":`, fieldNameBytesMax)
	for call, want := range map[string]bool{
		`{"code":"` + long + `","input":"ü"}`: false,
		`{"a":"\\","` + long + `" :1}`:        true,
		"{\"name\":\"\xff\"}":                 true,
		`{"cut\`:                              false,
	} {
		if expands([]byte(call)) != want {
			t.Errorf("%.30q: want %t", call, want)
		}
	}
}

func TestCallsOfOneClientTakeTurns(t *testing.T) {
	w := open(t, func(c *Config) {
		c.Transforms = func(context.Context, *auth.Client, auditlog.Actor, []byte) []byte {
			<-t.Context().Done()
			return nil
		}
	})
	for range 2 * envelopesPerClient {
		w.dial(t).send(frameOf(1, &kmsg.EnvelopeRequest{RequestData: []byte("{}")}))
	}
	until(t, "half of the calls run", func() bool { return w.limits.envelopes.Used() == envelopesPerClient })
}
