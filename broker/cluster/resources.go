package cluster

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"tidewater/internal/kafkaconfig"
	"tidewater/internal/limit/shrink"
	"tidewater/internal/topicconfig"
)

const (
	// resourcesMax limits the resources with properties, which every broker has in memory.
	resourcesMax = 50_000
	// groupBytesMax limits a group's name and properties. Users who are not administrators may set
	// them, and all of them go into one snapshot.
	groupBytesMax = 2 << 10

	kindSetResourceConfigs = 24
)

var resourceTable = table[Resource, ResourceConfig]{
	tableInfo: tableInfo{letter: 'r', title: "properties of groups and of subscriptions to client metrics",
		commands: map[uint64]func() Command{kindSetResourceConfigs: func() Command { return &SetResourceConfigs{} }}},
	rows: func(v *View) *map[Resource]ResourceConfig { return &v.resources },
	key: keyCodec[Resource]{
		append: func(b []byte, r Resource) []byte { return append(append(b, byte(r.Kind)), r.Name...) },
		parse:  func(key string) Resource { return Resource{ResourceKind(key[0]), key[1:]} },
	},
	codec: withKey(func(r ResourceConfig) Resource { return r.Resource }),
}

// ResourceKind is the kind of a Resource, with the numbers of Kafka's protocol.
type ResourceKind byte

// The kinds of resources that have properties by name only: the group or client need not exist.
const (
	ClientMetrics ResourceKind = 16
	Group         ResourceKind = 32
)

// Resource is something that has properties, but is neither a topic nor a broker.
type Resource struct {
	Kind ResourceKind `cbor:"1,keyasint,omitempty"`
	Name string       `cbor:"2,keyasint,omitempty"`
}

// ResourceConfig are a resource's properties.
type ResourceConfig struct {
	Resource Resource `cbor:"1,keyasint,omitempty"`
	// Version is the Index of the command that set them. So resources that were removed and created
	// again never have the same one. 0 is none.
	Version uint64            `cbor:"2,keyasint,omitempty"`
	Props   map[string]string `cbor:"3,keyasint"`
}

// properties returns the definitions of the properties of a kind, nil for an unknown kind.
func (k ResourceKind) properties() kafkaconfig.Table {
	switch k {
	case ClientMetrics:
		return kafkaconfig.ClientMetrics()
	case Group:
		return kafkaconfig.Groups()
	}
	return nil
}

// ResourceConfigs returns the properties of a resource, nil if it has none.
func (v *View) ResourceConfigs(r Resource) map[string]string { return v.resources[r].Props }

// Resources returns the names of the resources of a kind that have properties.
func (v *View) Resources(k ResourceKind) []string {
	var names []string
	for r := range maps.Keys(v.resources) {
		if r.Kind == k {
			names = append(names, r.Name)
		}
	}
	slices.Sort(names)
	return names
}

// AlterResourceConfigs applies ops to a resource's properties, all or none. finish may be nil. It
// gets the resulting properties, and can change or refuse them. No other change comes in between.
func (c *Controller) AlterResourceConfigs(ctx context.Context, r Resource, ops []ConfigOp, finish func(map[string]string) error, validateOnly bool) error {
	return c.setResource(ctx, r, validateOnly, func(own map[string]string) (map[string]string, error) {
		props, err := r.applied(own, ops)
		if err == nil && finish != nil {
			err = finish(props)
		}
		return props, err
	})
}

// ReplaceResourceConfigs replaces all properties of a resource by props.
func (c *Controller) ReplaceResourceConfigs(ctx context.Context, r Resource, props map[string]string, validateOnly bool) error {
	return c.setResource(ctx, r, validateOnly, func(map[string]string) (map[string]string, error) { return props, nil })
}

func (c *Controller) setResource(ctx context.Context, r Resource, validateOnly bool, change func(own map[string]string) (map[string]string, error)) error {
	_, err := c.change(ctx, validateOnly, func(p planner) (Command, error) {
		own, err := change(p.v.ResourceConfigs(r))
		if err != nil {
			return nil, err
		}
		return asCommand(p.setResource(r, own))
	})
	return err
}

func (p planner) setResource(r Resource, props map[string]string) (*SetResourceConfigs, error) {
	n := 0 // existing ones can always be changed and removed
	if _, known := p.v.resources[r]; !known {
		n = len(p.v.resources) + 1
	}
	if err := p.checkCount(n, resourcesMax, "groups and client metrics with properties"); err != nil {
		return nil, err
	}
	if r.Name == "" || r.Kind.properties() == nil {
		return nil, fmt.Errorf("%w: properties are of a group or of client metrics, by name", ErrInvalidRequest)
	}
	if r.Kind == ClientMetrics {
		if faults := kafkaconfig.Subscription(props).Faults(); len(faults) > 0 {
			return nil, fmt.Errorf("%w: %s", ErrInvalidRequest, (&ConfigError{faults}).Error()) // Kafka's code for these
		}
	} else if faults := (kafkaconfig.Group{Own: props, Broker: p.cfg.BrokerConfigs}).Faults(); len(faults) > 0 {
		return nil, &ConfigError{faults}
	}
	set := &SetResourceConfigs{ResourceConfig{r, p.v.resources[r].Version, props}}
	if size := len(marshal(set)); r.Kind == Group && size > groupBytesMax && len(props) > 0 {
		return nil, fmt.Errorf("%w: a group's name and properties of %d bytes, at most %d are kept", ErrPolicy, size, groupBytesMax)
	}
	return set, nil
}

// applied returns the properties of a resource after ops.
func (r Resource) applied(own map[string]string, ops []ConfigOp) (map[string]string, error) {
	out := topicconfig.Merge(nil, own)
	for _, op := range ops {
		d, _ := r.Kind.properties().Find(op.Name) // an unknown one is found when the result is checked
		if err := applyOp(out, op.Name, out[op.Name], d != nil && d.Type == topicconfig.List, op); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// SetResourceConfigs replaces a resource's properties if their version has not changed.
type SetResourceConfigs struct {
	Config ResourceConfig `cbor:"1,keyasint,omitempty"`
}

func (r *SetResourceConfigs) kind() uint64 { return kindSetResourceConfigs }

func (r *SetResourceConfigs) apply(s *state) (any, error) {
	if s.v.resources[r.Config.Resource].Version != r.Config.Version {
		return nil, fmt.Errorf("%w: properties of %q", ErrConflict, r.Config.Resource.Name)
	}
	s.putResource(r.Config.Resource, r.Config.Props)
	return nil, nil
}

// putResource sets a resource's properties. Without any, it removes the resource.
func (s *state) putResource(r Resource, props map[string]string) {
	if len(props) == 0 {
		resourceTable.remove(s, r)
	} else {
		resourceTable.put(s, r, ResourceConfig{r, uint64(s.v.applied), shrink.Properties(props)})
	}
}
