package schema

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"hash"
	"io"
	"strconv"

	"tidewater/internal/logio"
	"tidewater/schema/language"
)

// TryFunc runs a Trial outside the broker's process, in a turn of the client of ctx
// (fair.WithClient). An *Error refuses the schema. After any other error, the client can retry.
type TryFunc func(ctx context.Context, t Trial) error

// Trial is work whose cost is unknown: to parse and compile a schema, or, if Earlier is set, to
// compare the two at Level.
type Trial struct {
	Sources
	Earlier *Sources
	Level   Level
}

// Hash is equal for equal trials.
func (t Trial) Hash() [sha256.Size]byte {
	h := sha256.New()
	addTexts(h, string(t.Level))
	for _, s := range []*Sources{&t.Sources, cmp.Or(t.Earlier, &Sources{})} {
		addTexts(h, string(s.Language), s.Text, strconv.Itoa(len(s.References)))
		for _, r := range s.References {
			addTexts(h, r.Name, r.Text)
		}
	}
	return [sha256.Size]byte(h.Sum(nil))
}

// Invalid returns the refusal of a schema that does not parse.
func (s Sources) Invalid(reason string) error {
	return fault(codeInvalidSchema, "Invalid schema of type %s: %s", s.Language, reason)
}

// Exceeds returns the refusal of a trial that needs more than a limit, such as "3s of CPU time".
func (t Trial) Exceeds(limit string) error {
	if t.Earlier != nil {
		return fault(codeInvalidSchema, "Comparing the schema with an earlier version takes more than %s: "+
			"simplify the schema, or set the subject's compatibility to NONE", limit)
	}
	return fault(codeInvalidSchema, "Reading the schema with its references takes more than %s: "+
		"make it smaller, or simplify its patterns, enums, options and defaults", limit)
}

// textHash identifies what a parser gets. Unlike identity, it covers every byte of the text.
func (s *Schema) textHash() contentHash {
	h := sha256.New()
	addTexts(h, string(cmp.Or(s.Language, language.Avro)), s.Text)
	for _, r := range s.References {
		addTexts(h, r.Name, r.Subject, strconv.Itoa(r.Version))
	}
	return contentHash(h.Sum(nil))
}

// addTexts adds texts with their lengths, so that their boundaries count.
func addTexts(h hash.Hash, texts ...string) {
	for _, text := range texts {
		_, _ = fmt.Fprintf(h, "%d:", len(text))
		_, _ = io.WriteString(h, text)
	}
}

// try runs a trial, if the registry has trials.
func (r *Registry) try(ctx context.Context, t Trial) error {
	if r.cfg.Try == nil {
		return nil
	}
	return r.cfg.Try(ctx, t)
}

// admit returns a schema's references with exact versions, and the texts for its parser. A schema
// that is not stored must pass a trial.
func (r *Registry) admit(ctx context.Context, given *Schema) (exact []Reference, from Sources, err error) {
	from = Sources{Language: cmp.Or(given.Language, language.Avro), Text: given.Text}
	key, stored := given.textHash(), false
	if err := r.lookLoaded(ctx, func(s *state) (err error) {
		stored = s.texts[key] > 0
		exact, from.References, err = s.resolve(given.References)
		return err
	}); err != nil {
		return nil, from, err
	}
	if err = checkNeeded(from.Text, from.References); err == nil && !stored {
		err = r.try(ctx, Trial{Sources: from})
	}
	if err == nil {
		err = r.checkRoom(from)
	}
	return exact, from, err
}

// checkRoom returns logio.ErrBusy if the broker has too little free memory to parse a large schema.
// The parsers' memory is in no pool.
func (r *Registry) checkRoom(s Sources) error {
	const largeBytes, parsedFactor = 256 << 10, 100
	bytes := len(s.Text)
	for _, reference := range s.References {
		bytes += len(reference.Text)
	}
	if bytes > largeBytes && !r.cfg.Memory.HasRoom(int64(min(bytes*parsedFactor, 128<<20))) {
		return fmt.Errorf("%w: too little memory is free for a schema of %d bytes: try again later, or raise the setting memory", logio.ErrBusy, bytes)
	}
	return nil
}
