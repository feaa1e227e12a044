package tables

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"tidewater/iceberg/commit"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
)

// withSchemaOf returns the properties of a table whose schema takes a little over so many steps.
func withSchemaOf(steps int) topicconfig.Iceberg {
	s := topicconfig.Defaults().Iceberg
	s.Mode, s.JSONSchema = topicconfig.ModeJSON, `{"properties": {"a": {}}}`+strings.Repeat(" ", steps)
	return s
}

func TestSchemaIsCompiledOncePerVersion(t *testing.T) {
	var c compiledTopics
	id, s := record.TopicID{1}, withSchemaOf(0)
	for schema, valid := range map[string]bool{s.JSONSchema: true, `{"properties": {}}`: false} {
		s.JSONSchema = schema
		first, err := c.get(id, "", s)
		if first == nil || (err == nil) != valid {
			t.Fatalf("%s: got %v, %v", schema, first, err)
		}
		s.TargetLag++
		if again, err := c.get(id, "", s); again != first || (err == nil) != valid {
			t.Errorf("%s was compiled again: %v", schema, err)
		}
	}
}

func TestExpensiveSchemasWaitForCheaperOnes(t *testing.T) {
	c := compiledTopics{running: true} // the test calls run
	var got []int
	noteReady := func() {
		for i, steps := range []int{20 * followStepsMax, followStepsMax, 0} {
			if rows, err := c.get(record.TopicID{byte(i)}, "", withSchemaOf(steps)); rows != nil && err == nil && !slices.Contains(got, i) {
				got = append(got, i)
			}
		}
	}
	c.wake = noteReady
	noteReady()
	c.run()
	if !slices.Equal(got, []int{2, 1, 0}) {
		t.Errorf("the schemas were ready in the order %v", got)
	}

	// The next expensive schema starts the goroutine.
	woken := make(chan struct{})
	c.wake = func() { close(woken) }
	if rows, err := c.get(record.TopicID{9}, "", withSchemaOf(followStepsMax)); rows != nil {
		t.Fatalf("the caller has compiled an expensive schema: %v", err)
	}
	<-woken
	c.close()
}

func TestLargeSchemasWaitWhileMemoryIsExhausted(t *testing.T) {
	exhausted := true
	c := compiledTopics{wake: func() {}, exhausted: func() bool { return exhausted }}
	compiled := func(id byte, steps int) (bool, error) {
		c.resume()
		c.goroutine.Wait()
		rows, err := c.get(record.TopicID{id}, "", withSchemaOf(steps))
		c.goroutine.Wait()
		return rows != nil, err
	}
	_, _ = compiled(1, followStepsMax) // queues the schema
	if ok, err := compiled(1, followStepsMax); ok || !errors.Is(err, errMemoryExhausted) {
		t.Errorf("a large schema: %t, %v", ok, err)
	}
	if ok, err := compiled(2, 0); !ok || err != nil {
		t.Errorf("a small schema: %t, %v", ok, err)
	}
	exhausted = false
	if ok, err := compiled(1, followStepsMax); !ok || err != nil {
		t.Errorf("the large schema with free memory: %t, %v", ok, err)
	}
}

func TestCompiledSchemasShareALimit(t *testing.T) {
	large, fields := withSchemaOf(0), make([]string, 400)
	for i := range fields {
		fields[i] = fmt.Sprintf(`"f%d": {}`, i)
	}
	large.JSONSchema = `{"properties": {` + strings.Join(fields, ",") + `}}`
	results := 0
	c := compiledTopics{bytesMax: 1100 << 10, wake: func() { results++ }, exhausted: func() bool { return false }}
	starts := func(id byte, s topicconfig.Iceberg) bool {
		_, _ = c.get(record.TopicID{id}, "", s) // queues the schema
		c.goroutine.Wait()
		c.resume()
		c.goroutine.Wait()
		rows, err := c.get(record.TopicID{id}, "", s)
		return rows != nil && err == nil
	}
	for id := range byte(8) {
		starts(id, large)
	}
	if !starts(0, large) || starts(7, large) || !starts(8, withSchemaOf(0)) || results != 8 {
		t.Errorf("want room for the first and the small schema, but not the last; %d of 8 were compiled", results)
	}
	if c.keep(map[record.TopicID]bool{{7}: true}); !starts(7, large) {
		t.Error("the refused table does not start although the others are gone")
	}
}

func TestTasksCompileNoSchemaInTheBroker(t *testing.T) {
	s := &topicconfig.Settings{Iceberg: withSchemaOf(0)}
	owner, errOwner := rowsOf(s, nil)
	task, err := new(Tables).inWorkers(record.TopicID{1}, s, false)
	if err := errors.Join(err, errOwner); err != nil || task.Mode != nil || task.Settings != owner.Settings {
		t.Errorf("got %+v, want the settings %q and no mode: %v", task, owner.Settings, err)
	}
}

func TestOneCreatorLeavesCompiledColumnsToOthers(t *testing.T) {
	c := compiledTopics{bytesMax: 4 << 20, topics: map[record.TopicID]*compiledTopic{}}
	for i := range 1000 {
		if one := (&compiledTopic{creator: "User:eve", excess: 8 << 10, rows: &commit.Topic{}}); c.room().fits(one) {
			c.topics[record.TopicID{byte(i), byte(i >> 8)}] = one
		}
	}
	if room := c.room(); room.used != 3<<20 || !room.fits(&compiledTopic{creator: "User:bob", excess: 32 << 10}) {
		t.Errorf("one user has %d bytes; want three quarters, and room for another", room.used)
	}
}
