package tables

import (
	"errors"
	"maps"
	"reflect"
	"sync"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/commit"
	"tidewater/iceberg/mode"
	"tidewater/internal/guard"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
)

const (
	// followStepsMax is how many steps Follow itself spends on a new JSON Schema: enough for
	// about 100 columns.
	followStepsMax = 32 << 10
	// stepsGrowth is the factor between the steps of one attempt and those of the next.
	stepsGrowth = 4
	// compiledFreeBytes is what each compiled schema may take in any case: about 180 columns.
	compiledFreeBytes = 32 << 10
	// A larger one needs compiledHeadroom times its excess to be free, so smaller ones still fit.
	compiledHeadroom = 32
)

var errMemoryExhausted = errors.New("its schema is large, and the broker has no memory left for it")

// compiledTopics keeps the result of rowsOf, also a failure, until the table's properties change.
//
// Follow serves all topics, so it compiles only cheap schemas. One goroutine attempts the others
// with more and more steps, and always makes the cheapest attempt next. So a schema never waits for
// a queue of much more expensive ones. The goroutine pauses while memory is exhausted.
//
// A result that does not fit into bytesMax is dropped. It is compiled again only when it fits.
type compiledTopics struct {
	schemas   mode.Schemas
	wake      func()      // called when the goroutine has a result, or pauses
	exhausted func() bool // may be nil
	bytesMax  int64       // for the excess of all topics

	mu        sync.Mutex
	topics    map[record.TopicID]*compiledTopic
	arrivals  int
	running   bool
	paused    bool // the goroutine has ended although topics wait
	goroutine sync.WaitGroup
}

// compiledTopic is one version of a table's properties. compiledTopics.mu guards it.
type compiledTopic struct {
	settings topicconfig.Iceberg
	creator  string // of the topic; may be empty
	arrival  int
	steps    int           // for the next attempt
	rows     *commit.Topic // nil until an attempt has had enough steps, and its result fits
	excess   int64         // bytes of the result above compiledFreeBytes, also of a dropped one
	err      error
}

// get returns rowsOf for a topic, or nil while its schema waits. It has one caller.
func (c *compiledTopics) get(id record.TopicID, creator string, s topicconfig.Iceberg) (*commit.Topic, error) {
	s.TargetLag, s.TargetLagSet, s.LoadLag, s.MaxLag, s.AllowIncomplete = 0, false, 0, 0, false // rows do not depend on these
	c.mu.Lock()
	defer c.mu.Unlock()
	if known := c.topics[id]; known != nil && reflect.DeepEqual(known.settings, s) {
		known.settings = s // texts at the same address compare at once
		if known.rows == nil && (c.paused || known.excess > 0) {
			return nil, errMemoryExhausted
		}
		return known.rows, known.err
	}
	delete(c.topics, id) // makes room for the new version
	c.arrivals++
	one := &compiledTopic{settings: s, creator: creator, arrival: c.arrivals, steps: followStepsMax}
	c.attempt(one)
	if c.topics == nil {
		c.topics = map[record.TopicID]*compiledTopic{}
	}
	c.topics[id] = one
	if one.rows == nil && one.excess > 0 {
		return nil, errMemoryExhausted
	}
	if one.rows == nil && !c.running {
		c.running = true
		c.goroutine.Go(c.run)
	}
	return one.rows, one.err
}

// attempt compiles a topic if its steps are enough, and raises them otherwise. The caller holds mu,
// which attempt releases while it works.
func (c *compiledTopics) attempt(one *compiledTopic) {
	s, steps := topicconfig.Settings{Iceberg: one.settings}, one.steps
	c.mu.Unlock()
	var rows commit.Topic
	ended := true
	err := guard.Call(func() (err error) {
		if ended = columns.EndsWithin(s.Iceberg.JSONSchema, steps); ended {
			rows, err = rowsOf(&s, c.schemas)
		}
		return err
	})
	c.mu.Lock()
	if !ended {
		one.steps *= stepsGrowth
		return
	}
	if err != nil {
		one.rows, one.err, one.excess = &commit.Topic{}, err, 0
		return
	}
	if one.excess = max(rows.Mode.Columns().MemoryBytes()-compiledFreeBytes, 0); c.room().fits(one) {
		one.rows = &rows
	}
}

// compiledRoom is the use of compiledTopics.bytesMax at one moment.
type compiledRoom struct {
	limit, used int64
	byCreator   map[string]int64
}

// room needs mu.
func (c *compiledTopics) room() compiledRoom {
	r := compiledRoom{limit: c.bytesMax, byCreator: map[string]int64{}}
	for _, one := range c.topics {
		if one.rows != nil && one.excess > 0 {
			r.used += one.excess
			r.byCreator[one.creator] += one.excess
		}
	}
	return r
}

// fits reports whether there is room for a further topic.
func (r compiledRoom) fits(one *compiledTopic) bool {
	withinPart := one.creator == "" || r.byCreator[one.creator]+one.excess <= creatorsPart(r.limit)
	return withinPart && one.excess <= (r.limit-r.used)/compiledHeadroom
}

// resume continues with the waiting topics if memory is free again.
func (c *compiledTopics) resume() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.running && len(c.topics) > 0 && (c.paused || c.cheapest() != nil) && !c.exhausted() { // close leaves no topics
		c.running = true
		c.goroutine.Go(c.run)
	}
}

// run makes attempts until no topic waits, or memory is exhausted.
func (c *compiledTopics) run() {
	for {
		c.mu.Lock()
		one := c.cheapest()
		c.paused = one != nil && c.exhausted != nil && c.exhausted()
		if one == nil || c.paused {
			c.running = false
			c.mu.Unlock()
			if one != nil {
				c.wake() // Follow reports the waiting tables
			}
			return
		}
		c.attempt(one)
		ended := one.rows != nil || one.excess > 0
		c.mu.Unlock()
		if ended {
			c.wake()
		}
	}
}

// cheapest returns the oldest of the waiting topics with the fewest steps, or nil. It needs mu.
func (c *compiledTopics) cheapest() (best *compiledTopic) {
	room := c.room()
	for _, one := range c.topics {
		if one.rows == nil && room.fits(one) && (best == nil || one.steps < best.steps || one.steps == best.steps && one.arrival < best.arrival) {
			best = one
		}
	}
	return best
}

// keep forgets all other topics.
func (c *compiledTopics) keep(ids map[record.TopicID]bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.topics, func(id record.TopicID, _ *compiledTopic) bool { return !ids[id] })
}

// close forgets all topics, and waits for the current attempt.
func (c *compiledTopics) close() {
	c.keep(nil)
	c.goroutine.Wait()
}
