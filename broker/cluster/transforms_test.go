package cluster

import (
	"errors"
	"strconv"
	"testing"
)

func TestTransformGetsOnlyFewVariables(t *testing.T) {
	with := func(name string, variables int) *Transform {
		env := map[string]string{}
		for i := range variables {
			env[strconv.Itoa(i)] = ""
		}
		return &Transform{Name: name, Env: env}
	}
	var v View
	v.transforms = map[string]*Transform{"old": with("old", 1000)}
	for transform, want := range map[*Transform]error{
		with("new", transformVariablesMax):   nil,
		with("new", transformVariablesMax+1): ErrPolicy,
		with("old", 1000):                    nil,
		with("old", 1001):                    ErrPolicy,
	} {
		if err := v.CheckTransform(transform); !errors.Is(err, want) {
			t.Errorf("%s with %d variables gets %v, want %v", transform.Name, len(transform.Env), err, want)
		}
	}
}
