package serde

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"

	"tidewater/internal/guard"
	"tidewater/schema"
	"tidewater/schema/avro"
	"tidewater/schema/jsonschema"
	"tidewater/schema/language"
	"tidewater/schema/protobuf"
)

// Schema is a schema of the registry. Each of its compiled forms is made at most once, when a
// caller first needs it. Callers must not change the fields.
type Schema struct {
	Language language.Name
	Text     string
	// References are all schemas that it needs, each after those that it needs itself.
	References []language.Source
	// TooLarge is set instead of the texts if they exceed the limit. It is the error of all forms.
	TooLarge error

	avro      compiledForm[*avro.Type]
	validator compiledForm[*jsonschema.Validator]
	file      compiledForm[protoreflect.FileDescriptor]
	types     *dynamicpb.Types
	typesOnce sync.Once

	compiledBytes atomic.Int64 // estimated memory of the forms above
	cachedAt      sync.Map     // from CacheKey to the *Cache that has stored the schema under that key
}

// NewSchema returns a schema whose texts may have bytesMax bytes together.
func NewSchema(from schema.Sources, bytesMax int) *Schema {
	s := &Schema{Language: from.Language, Text: from.Text, References: from.References}
	if n := s.Bytes(); n > bytesMax {
		return &Schema{Language: from.Language, TooLarge: fmt.Errorf("it has %d bytes with those it refers to, and the limit is %d", n, bytesMax)}
	}
	return s
}

// Bytes returns the size of the texts, which is 0 for a nil Schema.
func (s *Schema) Bytes() int {
	if s == nil {
		return 0
	}
	n := len(s.Text)
	for _, r := range s.References {
		n += len(r.Text)
	}
	return n
}

// MemoryBytes estimates the memory of the texts and of the forms that are compiled so far. It is 0
// for a nil Schema.
func (s *Schema) MemoryBytes() int {
	if s == nil {
		return 0
	}
	const sourceBytes = 64
	n := s.Bytes() + int(s.compiledBytes.Load())
	for _, r := range s.References {
		n += sourceBytes + len(r.Name)
	}
	return n
}

// grow adds the memory of a compiled form, also to the cache entries of the schema.
func (s *Schema) grow(bytes int) {
	s.compiledBytes.Add(int64(bytes))
	for key, cache := range s.cachedAt.Range {
		cache.(*Cache).reweigh(key.(CacheKey))
	}
}

// compiledForm is one compiled form of a schema, or the reason why it does not compile.
type compiledForm[T any] struct {
	ended atomic.Pointer[chan struct{}] // nil until a caller compiles; closed after ready is set
	ready atomic.Bool                   // value and err are set
	value T
	err   error
}

// get compiles the form once. compile holds a turn, so it must not get another form.
func (f *compiledForm[T]) get(ctx context.Context, s *Schema, compile func(string, []language.Source) (T, error)) (none T, _ error) {
	if s.TooLarge != nil {
		return none, s.TooLarge
	}
	if f.ended.Load() == nil {
		// The turn comes before the claim. Otherwise a client could claim the schema of another,
		// and keep it waiting behind a slow schema of its own.
		release, err := awaitCompileTurn(ctx, s.Bytes())
		if err != nil {
			return none, err
		}
		if ended := make(chan struct{}); f.ended.CompareAndSwap(nil, &ended) {
			f.err = guard.Call(func() (err error) {
				f.value, err = compile(s.Text, s.References)
				return err
			})
			if f.err != nil {
				s.grow(len(f.err.Error()))
			}
			f.ready.Store(true)
			close(ended)
		}
		release()
	}
	if !f.ready.Load() {
		// This wait holds no turn, so one slow schema takes only one.
		select {
		case <-*f.ended.Load():
		case <-ctx.Done():
			return none, noTurn(ctx)
		}
	}
	return f.value, f.err
}

// Avro returns the type of the values of an Avro schema. It waits like Type.
func (s *Schema) Avro() (*avro.Type, error) { return s.compileAvro(context.Background()) }

func (s *Schema) compileAvro(ctx context.Context) (*avro.Type, error) {
	return s.avro.get(ctx, s, func(text string, references []language.Source) (*avro.Type, error) {
		t, err := avro.ParseType(text, references)
		if err == nil {
			s.grow(s.Bytes() + t.MemoryBytes())
		}
		return t, err
	})
}

// compileJSON returns what checks values against a JSON Schema.
func (s *Schema) compileJSON(ctx context.Context) (*jsonschema.Validator, error) {
	return s.validator.get(ctx, s, func(text string, references []language.Source) (*jsonschema.Validator, error) {
		v, err := jsonschema.NewValidator(text, references)
		if err == nil {
			s.grow(s.Bytes() + v.MemoryBytes)
		}
		return v, err
	})
}

// compileFile returns a schema in Protocol Buffers with its imports.
func (s *Schema) compileFile(ctx context.Context) (protoreflect.FileDescriptor, error) {
	return s.file.get(ctx, s, func(text string, references []language.Source) (protoreflect.FileDescriptor, error) {
		file, bytes, err := protobuf.ParseFile(text, references)
		s.grow(bytes)
		return file, err
	})
}

// AnyTypes returns the messages of a file and its imports, which a google.protobuf.Any may contain.
// It needs no turn after Type or TypeInTurn.
func (s *Schema) AnyTypes() (*dynamicpb.Types, error) {
	file, err := s.compileFile(context.Background())
	if err != nil {
		return nil, err
	}
	s.typesOnce.Do(func() {
		files := new(protoregistry.Files)
		// All schemas share the standard imports, but each has its own index of their names.
		add := func(f protoreflect.FileDescriptor) {
			const fileBytes, nameBytes = 1024, 192
			_ = files.RegisterFile(f) // after a conflict, an Any lacks some types
			s.grow(fileBytes + nameBytes*(f.Messages().Len()+f.Enums().Len()+f.Extensions().Len()))
		}
		add(file)
		for i := range file.Imports().Len() {
			add(file.Imports().Get(i).FileDescriptor)
		}
		s.types = dynamicpb.NewTypes(files)
	})
	return s.types, nil
}

// Type is the type of a payload. One field is set, by the language of its schema.
type Type struct {
	Avro    *avro.Type
	JSON    *jsonschema.Validator
	Message protoreflect.MessageDescriptor
}

// Type returns the type of the payloads with these indexes. Without any, a schema in Protocol
// Buffers stands for its first message. All callers share one turn at compiling, so a client's
// request uses TypeInTurn.
func (s *Schema) Type(indexes MessageIndexes) (Type, error) {
	return s.TypeInTurn(context.Background(), indexes)
}

// PrepareJSON compiles what AppendJSON needs, like TypeInTurn. Its only error is ErrNoTurn, because
// AppendJSON reports an invalid schema.
func (s *Schema) PrepareJSON(ctx context.Context) error {
	if s.Language != language.JSON {
		if _, err := s.TypeInTurn(ctx, nil); errors.Is(err, ErrNoTurn) {
			return err
		}
	}
	return nil
}

// TypeInTurn is Type, but compiles in a turn of the client of ctx (fair.WithClient). It returns
// ErrNoTurn if ctx ends while it waits.
func (s *Schema) TypeInTurn(ctx context.Context, indexes MessageIndexes) (t Type, err error) {
	switch s.Language {
	case language.Avro:
		t.Avro, err = s.compileAvro(ctx)
	case language.JSON:
		t.JSON, err = s.compileJSON(ctx)
	case language.Protobuf:
		var file protoreflect.FileDescriptor
		if file, err = s.compileFile(ctx); err == nil {
			t.Message, err = indexes.Message(file)
		}
	default:
		err = fmt.Errorf("schemas of type %q are not supported", s.Language)
	}
	return t, err
}

// RecordName returns the name that subject name strategies use: the full name of a record or
// message, or the title of a JSON Schema. It may be empty.
func (t Type) RecordName() string {
	switch {
	case t.Message != nil:
		return string(t.Message.FullName())
	case t.JSON != nil:
		return t.JSON.Title
	}
	return t.Avro.Name
}
