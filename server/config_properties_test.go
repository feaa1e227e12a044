package server

import (
	"strings"
	"testing"
	"time"

	"tidewater/internal/kafkaconfig"
)

// Kafka's property for the delay of a group's first rebalance goes before the broker's own setting.
func TestGroupDelayIsSetByKafkasName(t *testing.T) {
	cfg := Default()
	cfg.GroupInitialDelay = time.Second
	if got := kafkaconfig.Broker(cfg.KafkaProperties).GroupDelay(cfg.GroupInitialDelay); got != time.Second {
		t.Errorf("without the property the delay is %v", got)
	}
	cfg.KafkaProperties = map[string]string{"group.initial.rebalance.delay.ms": "0"}
	if got := kafkaconfig.Broker(cfg.KafkaProperties).GroupDelay(cfg.GroupInitialDelay); got != 0 {
		t.Errorf("with the property the delay is %v, want none", got)
	}
}

func TestKafkaPropertiesAreRefused(t *testing.T) {
	cfg := Default()
	cfg.KafkaProperties = map[string]string{"num.io.threads": "8", "group.max.size": "none", "log.retention.ms": "soon"}
	err := cfg.Validate()
	for _, want := range []string{"num.io.threads", "group.max.size=none", "log.retention.ms=soon"} {
		if err == nil || !strings.Contains(err.Error(), "kafka-properties: "+want) {
			t.Errorf("nothing about %s: %v", want, err)
		}
	}
}
