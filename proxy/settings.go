package proxy

import (
	"time"

	"github.com/spf13/pflag"

	"tidewater/internal/setting"
)

// Settings say where the HTTP proxy listens, and limit its consumer instances.
type Settings struct {
	// ProxyAddr serves the proxy, with the security of KafkaAddr; empty disables it. With ProxyIfFree,
	// the broker starts without the proxy if the address is in use.
	ProxyAddr   string
	ProxyIfFree bool
	// ProxyConsumersMax limits the instances of one principal on this broker. ProxyConsumerIdle is the
	// time without a request after which an instance ends.
	ProxyConsumersMax int
	ProxyConsumerIdle time.Duration
}

// SetDefaults implements setting.Feature. The idle time is Confluent's.
func (s *Settings) SetDefaults() {
	*s = Settings{ProxyConsumersMax: 256, ProxyConsumerIdle: 5 * time.Minute}
}

// Flags implements setting.Feature.
func (s *Settings) Flags(f *pflag.FlagSet) {
	f.StringVar(&s.ProxyAddr, "proxy-addr", s.ProxyAddr,
		"listen address of the HTTP proxy, host:port (usually port 8082), with the security of kafka-addr; empty disables it")
	f.BoolVar(&s.ProxyIfFree, "proxy-if-free", s.ProxyIfFree, "start without the HTTP proxy if proxy-addr is in use")
	_ = f.MarkHidden("proxy-if-free") // 'tidewater dev' sets it for its brokers
	f.IntVar(&s.ProxyConsumersMax, "proxy-consumers-max", s.ProxyConsumersMax, "how many consumer instances of the HTTP proxy one user may have on this broker")
	f.DurationVar(&s.ProxyConsumerIdle, "proxy-consumer-idle", s.ProxyConsumerIdle,
		"time without a request after which a consumer instance of the HTTP proxy ends")
}

// Validate returns all faults of the settings.
func (s *Settings) Validate() error {
	var f setting.Faults
	f.Address("proxy-addr", s.ProxyAddr)
	f.When(s.ProxyConsumersMax < 0, "proxy-consumers-max: %d: want 0 or more", s.ProxyConsumersMax)
	f.When(s.ProxyConsumerIdle < time.Second, "proxy-consumer-idle: %v: want at least 1s", s.ProxyConsumerIdle)
	return f.Err()
}
