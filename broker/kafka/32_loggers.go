package kafka

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/internal/observe/loglevel"
)

// ownLoggers are the loggers of the broker that a resource names: only this one's are
// known here, and clients send such requests to the broker itself.
func (s *Server) ownLoggers(name string) (*loglevel.Levels, error) {
	if name != strconv.Itoa(int(s.cfg.NodeID)) {
		return nil, refuse(kerr.InvalidRequest, fmt.Sprintf("this is broker %d, the request is for the loggers of broker %q: send it to that broker",
			s.cfg.NodeID, name))
	}
	if s.cfg.Loggers == nil {
		return nil, refuse(kerr.InvalidRequest, "this broker does not support changing log levels")
	}
	return s.cfg.Loggers, nil
}

// describeLoggers returns the level that holds for each logger.
func (s *Server) describeLoggers(m *kmsg.DescribeConfigsRequest,
	res kmsg.DescribeConfigsRequestResource,
) ([]kmsg.DescribeConfigsResponseResourceConfig, error) {
	levels, err := s.ownLoggers(res.ResourceName)
	if err != nil {
		return nil, err
	}
	var out []kmsg.DescribeConfigsResponseResourceConfig
	for _, name := range loglevel.Names() {
		if len(res.ConfigNames) > 0 && !slices.Contains(res.ConfigNames, name) {
			continue
		}
		c := kmsg.NewDescribeConfigsResponseResourceConfig()
		c.Name, c.Value, c.ConfigType = name, kmsg.StringPtr(levels.Level(name)), kmsg.ConfigTypeString
		c.Source = kmsg.ConfigSourceDynamicBrokerLoggerConfig
		if m.IncludeDocumentation {
			c.Documentation = kmsg.StringPtr("The lowest level of the lines of this package, and of those below it, that are logged.")
		}
		out = append(out, c)
	}
	return out, nil
}

// alterLoggers sets levels until the broker is started again, all or none.
func (s *Server) alterLoggers(name string, ops []cluster.ConfigOp, validateOnly bool) error {
	levels, err := s.ownLoggers(name)
	if err != nil {
		return err
	}
	changes := make([]loglevel.Change, len(ops))
	for i, op := range ops {
		if op.Kind != cluster.ConfigSet && op.Kind != cluster.ConfigDelete {
			return refuse(kerr.InvalidRequest, fmt.Sprintf("logger %s: only set and delete are supported, not append and subtract", op.Name))
		}
		changes[i] = loglevel.Change{Name: op.Name, Level: op.Value, Unset: op.Kind == cluster.ConfigDelete}
	}
	if err := levels.Alter(changes, validateOnly); err != nil {
		return refuse(kerr.InvalidConfig, err.Error())
	}
	if !validateOnly {
		for _, c := range changes {
			s.log.Warn("log level changed", "logger", c.Name, "level", levels.Level(c.Name))
		}
	}
	return nil
}
