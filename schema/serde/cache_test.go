package serde

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tidewater/internal/limit/fair"
	"tidewater/schema"
	"tidewater/schema/language"
)

// The cache compiles a text once, follows the registry when an id changes or goes, keeps what it
// has during an outage, and never remembers a "no".
func TestCacheFollowsTheRegistry(t *testing.T) {
	now, status, text, asked := time.Unix(1, 0), http.StatusNotFound, `"int"`, 0
	registry := func(context.Context, string) (schema.Answer, error) {
		asked++
		body, err := json.Marshal(schema.Sources{Language: language.Avro, Text: text})
		return schema.Answer{Status: status, Body: body}, err
	}
	c, ctx, ref := NewCache(func() time.Time { return now }, 100), t.Context(), Ref{ID: 1}
	if _, err := c.Lookup(ctx, registry, ref); !errors.Is(err, ErrNoSchema) {
		t.Fatalf("an unknown id returns %v", err)
	}
	status = http.StatusOK
	first, err := c.Lookup(ctx, registry, ref)
	if again, _ := c.Lookup(ctx, registry, ref); err != nil || again != first || asked != 2 {
		t.Fatalf("%d requests: %v", asked, err)
	}
	if again, _ := c.Load(ctx, registry, ref); again != first || asked != 3 {
		t.Errorf("Load has made request %d, and returns %p instead of %p", asked, again, first)
	}
	denied := errors.New("denied")
	if _, err := c.Load(ctx, func(context.Context, string) (schema.Answer, error) { return schema.Answer{}, denied }, ref); !errors.Is(err, denied) {
		t.Errorf("a caller without the right gets %v", err)
	}
	now, text = now.Add(FreshFor), `"long"`
	if s, err := c.Lookup(ctx, registry, ref); err != nil || s.Text != text {
		t.Errorf("a reused id returns %v, %v", s, err)
	}
	for _, status = range []int{http.StatusServiceUnavailable, http.StatusNotFound} {
		_, err := c.Load(ctx, registry, ref)
		if _, kept, _ := c.Get(CacheKey{Ref: ref}); err == nil || kept != (status != http.StatusNotFound) || kept == errors.Is(err, ErrNoSchema) {
			t.Errorf("status %d: %v, kept: %v", status, err, kept)
		}
	}
}

func TestCacheIsBounded(t *testing.T) {
	const bytesMax = 1000
	c := NewCache(time.Now, bytesMax)
	for i := range int32(200) {
		s := NewSchema(schema.Sources{Text: strings.Repeat(" ", bytesMax-entryBytes)}, bytesMax)
		c.Put(CacheKey{Ref: Ref{ID: i / 2}}, CacheEntry{Schema: s}, FreshFor)
	}
	if c.entries.Bytes() != cacheFactor*bytesMax {
		t.Errorf("it holds %d bytes", c.entries.Bytes())
	}
	large := NewSchema(schema.Sources{Text: `"int"`, References: []language.Source{{Text: strings.Repeat(" ", bytesMax)}}}, bytesMax)
	if _, err := large.Avro(); large.TooLarge == nil || !errors.Is(err, large.TooLarge) || large.Bytes() != 0 {
		t.Errorf("a schema above the limit keeps %d bytes: %v", large.Bytes(), err)
	}
}

func heapBytes() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // the second empties the pools
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// The cache counts a compiled schema for about the memory that it takes.
func TestCacheCountsCompiledForms(t *testing.T) {
	for name, form := range map[language.Name]struct{ head, field, tail string }{
		language.Avro:     {`{"type":"record","name":"R","fields":[`, `{"name":"f%d","type":"int"},`, `{"name":"z","type":"int"}]}`},
		language.JSON:     {`{"properties":{`, `"f%d":{"type":"string"},`, `"z":{}}}`},
		language.Protobuf: {"message R {", "optional int32 f%d = %[1]d;\n", "}"},
	} {
		var fields strings.Builder
		for i := range 2000 {
			fmt.Fprintf(&fields, form.field, i+1)
		}
		c, before := NewCache(time.Now, SchemaBytesMax), heapBytes()
		var first MessageIndexes
		if _, err := c.Update(Ref{ID: 1}, schema.Sources{Language: name, Text: form.head + fields.String() + form.tail}).Type(first); err != nil {
			t.Fatal(err)
		}
		taken := heapBytes() - before
		if counted := c.entries.Bytes(); counted < taken/2 || counted > 4*taken {
			t.Errorf("%s: takes %d bytes, and counts for %d", name, taken, counted)
		}
	}
}

// A short text can refer to large built-in schemas, or give each of its parts a long path.
func TestCacheCountsShortTextsWithLargeForms(t *testing.T) {
	for _, s := range []schema.Sources{
		{Language: language.JSON, Text: `{"$ref":"http://json-schema.org/draft-07/schema"}`},
		{Language: language.JSON, Text: `{"$id":"https://json-schema.org/draft/x","allOf":[{"$ref":"2019-09/schema"},{"$ref":"2020-12/schema"}]}`},
		{Language: language.Protobuf, Text: `syntax="proto3"; import "google/protobuf/descriptor.proto"; import "confluent/meta.proto";
			import "google/type/date.proto"; import "google/protobuf/api.proto"; message R { google.protobuf.FileDescriptorSet f = 1; }`},
		{Language: language.Protobuf, Text: `import "google/protobuf/descriptor.proto"; import "google/protobuf/compiler/plugin.proto";
			import "google/protobuf/cpp_features.proto"; import "google/protobuf/java_features.proto"; message R {}`},
		{Language: language.Protobuf, Text: `message R {}`},
		{Language: language.JSON, Text: `{}`},
		{Language: language.JSON, Text: `{"properties":{"` + strings.Repeat("/", 1100) + `":{"allOf":[` + strings.Repeat("{},", 100) + `{}]}}}`},
		{Language: language.Avro, Text: `"int"`},
	} {
		c := NewCache(time.Now, SchemaBytesMax)
		add := func(id int32) {
			var first MessageIndexes
			one := c.Update(Ref{ID: id}, s)
			_, err := one.Type(first)
			if err == nil && s.Language == language.Protobuf {
				_, err = one.AnyTypes()
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		add(1) // builds what all schemas share
		takenBefore, countedBefore := heapBytes(), c.entries.Bytes()
		for id := range int32(50) {
			add(2 + id)
		}
		if taken, counted := heapBytes()-takenBefore, c.entries.Bytes()-countedBefore; counted < taken*2/3 {
			t.Errorf("%.200s: they take %d bytes, and count for %d", s.Text, taken, counted)
		}
	}
}

// A large compilation holds its turn, and a small schema compiles in the meantime.
func TestSmallSchemaDoesNotWaitForLargeOne(t *testing.T) {
	var form compiledForm[bool]
	large := NewSchema(schema.Sources{Text: strings.Repeat(" ", SchemaBytesMax)}, SchemaBytesMax)
	full, err := form.get(t.Context(), large, func(string, []language.Source) (bool, error) {
		_, err := NewSchema(schema.Sources{Language: language.Avro, Text: `"int"`}, SchemaBytesMax).Avro()
		turns := compileQueues[len(compileQueues)-1].turns
		return turns.UsedBy(fair.ClientOf(t.Context())) == 1, err
	})
	if !full || err != nil {
		t.Errorf("the queue is full: %t; error: %v", full, err)
	}
}

// Eve's request and her table compile without end, and she asks for Bob's schema before he does.
func TestSlowCompilationDelaysOnlyItsClient(t *testing.T) {
	defer func(old []compileQueue) { compileQueues = old }(compileQueues)
	synctest.Test(t, func(t *testing.T) {
		compileQueues = newCompileQueues()
		eve, stop := context.WithCancel(fair.WithClient(t.Context(), fair.Client{User: "eve"}))
		defer stop()
		for _, ctx := range []context.Context{eve, t.Context()} {
			release, err := awaitCompileTurn(ctx, 1)
			if err != nil {
				t.Fatal(err)
			}
			defer release()
		}
		s, waited := &Schema{Language: language.Avro, Text: `"int"`}, make(chan error)
		go func() { waited <- s.PrepareJSON(eve) }()
		synctest.Wait()
		bob, cancel := context.WithTimeout(fair.WithClient(t.Context(), fair.Client{User: "bob"}), 2*slowAfter)
		defer cancel()
		if _, err := s.TypeInTurn(bob, nil); err != nil {
			t.Errorf("bob: %v", err)
		}
		stop()
		if err := <-waited; !errors.Is(err, ErrNoTurn) {
			t.Errorf("eve: %v", err)
		}
	})
}
