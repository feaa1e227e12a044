// Package setting has what the settings of a broker's features share. Each feature declares its
// settings in a type Settings of its own package, which is a field of server.Config.
package setting

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"reflect"
	"slices"

	"github.com/spf13/pflag"
)

// Feature is the settings of one feature.
type Feature interface {
	// SetDefaults gives each setting its default.
	SetDefaults()
	// Flags declares a flag for each setting, with its present value as the default.
	Flags(*pflag.FlagSet)
	// Validate returns all faults at once, each with its key.
	Validate() error
}

// Faults collects what is wrong with settings, so that an operator sees all of it at once. Each
// fault begins with the keys that it is about.
type Faults []error

// When adds a fault if bad is true.
func (f *Faults) When(bad bool, format string, args ...any) {
	if bad {
		f.Add(fmt.Errorf(format, args...))
	}
}

// Add adds errors that name their keys themselves. Nil errors do not count.
func (f *Faults) Add(errs ...error) { *f = append(*f, errs...) }

// Of adds err as a fault of key, unless it is nil.
func (f *Faults) Of(key string, err error) { f.When(err != nil, "%s: %w", key, err) }

// Address adds a fault unless addr is empty or host:port.
func (f *Faults) Address(key, addr string) {
	_, _, err := net.SplitHostPort(addr)
	f.When(addr != "" && err != nil, "%s: %q: want host:port", key, addr)
}

// Err returns all faults, one per line, or nil.
func (f *Faults) Err() error { return errors.Join(*f...) }

// IsURL reports whether text is a URL with a host and one of the schemes.
func IsURL(text string, schemes ...string) bool {
	u, err := url.Parse(text)
	return err == nil && slices.Contains(schemes, u.Scheme) && u.Host != ""
}

// FeaturesOf returns the exported fields that are a Feature. config is a pointer to a struct.
func FeaturesOf(config any) (all []Feature) {
	for field, value := range reflect.ValueOf(config).Elem().Fields() {
		if field.IsExported() {
			if feature, ok := value.Addr().Interface().(Feature); ok {
				all = append(all, feature)
			}
		}
	}
	return all
}
