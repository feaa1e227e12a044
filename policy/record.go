package policy

import (
	"context"
	"errors"
	"fmt"

	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
	"tidewater/schema/serde"
)

// batchProcessor applies a policy to one batch at a time. It keeps its buffers from batch to batch.
type batchProcessor struct {
	ctx      context.Context
	policy   *Policy
	masker   *masker // nil without masks
	schemas  batchSchemas
	programs []*program // of the policy's rules

	reader    record.Reader
	decoder   decoder
	variables celVariables
	body      []byte // the masked records so far
	masked    []byte // the masked value of the current record

	// fault says why the current record is refused, "" if it is not. retry ends the batch.
	fault string
	retry error
}

func (w *batchProcessor) begin(ctx context.Context, p *Policy, all *schemaResolver, m *masker) {
	w.ctx, w.policy, w.masker, w.schemas = ctx, p, m, batchSchemas{all: all, policy: p}
	w.body, w.retry = w.body[:0], nil
}

// end drops the references to the batch, its schemas and its keys.
func (w *batchProcessor) end() {
	w.ctx, w.policy, w.masker, w.schemas, w.variables = nil, nil, nil, batchSchemas{}, celVariables{}
	clear(w.programs)
	w.reader.Release()
	w.decoder.reset(context.Background(), nil, nil)
	w.decoder.connect = connectSchemas{}
}

// fail notes that a part of the current record has failed a check, unless err is nil.
func (w *batchProcessor) fail(c *check, part string, err error) {
	switch {
	case err == nil || w.ctx.Err() != nil && !errors.Is(err, logio.ErrNotChecked):
	case errors.Is(err, logio.ErrNotChecked):
		if c.enforced {
			w.retry = err
		}
	default:
		c.violations.Add(1)
		if c.enforced && w.fault == "" {
			w.fault = fmt.Sprintf("%s: %s%v", c.name, part, err)
		}
	}
}

const theKey, theValue = "the key ", "the value "

// record applies all checks to a record. It sets fault, retry and masked.
func (w *batchProcessor) record(r *record.Record) {
	p := w.policy
	w.fault = ""
	if p.cfg.Key.On && r.Key != nil {
		w.key(r)
	}
	if w.masker != nil {
		w.inspectKey(r)
	}
	// unusable is why rules cannot read the value.
	var unusable error
	if r.Value != nil && (p.cfg.Value.On || p.decodes) {
		unusable = w.value(r)
	}
	w.variables = celVariables{record: r, decoder: &w.decoder}
	for i, rule := range p.rules {
		switch program := w.programs[i]; {
		case program.readsValue && r.Value == nil: // a tombstone
		case program.readsValue && unusable != nil:
			w.fail(&rule.check, theValue, unusable)
		case w.ctx.Err() == nil:
			w.fail(&rule.check, "", program.evaluate(w.ctx, &w.variables))
		}
	}
}

func (w *batchProcessor) key(r *record.Record) {
	p := w.policy
	key, err := w.schemas.identify(w.ctx, serde.Key(r), r.Headers, serde.KeyHeader)
	if err == nil {
		err = w.checkSubject(key, p.cfg.Key.Strategy, "-key")
	}
	if w.fail(&p.key, theKey, err); err == nil && p.cfg.Payload {
		if err = w.decoder.decode(w.ctx, key, nil); err == nil {
			err = w.checkPayload(key)
		}
		w.fail(&p.payload, theKey, err)
	}
}

// errHeader: consumers that ignore the header would read the value in another way than the broker.
// With any schema of the registry in the header, a producer could get any value past the checks.
const errHeader = violationError("has its schema in a header, which counts only if " + topicconfig.PolicyValueSchema + " accepts it")

// value checks and masks a value. It returns why rules cannot read it.
func (w *batchProcessor) value(r *record.Record) error {
	p, d := w.policy, &w.decoder
	whole := serde.Value(r)
	value, err := w.schemas.identify(w.ctx, whole, r.Headers, serde.ValueHeader)
	subject := error(errHeader)
	if p.cfg.Value.On {
		if subject = err; err == nil {
			subject = w.checkSubject(value, p.cfg.Value.Strategy, "-value")
		}
		w.fail(&p.value, theValue, subject)
	}
	if !p.decodes {
		return nil
	}
	if whole.Header != nil && subject != nil {
		err = subject
	}
	if err == nil {
		err = d.decode(w.ctx, value, w.masker)
	}
	if p.cfg.Payload {
		misfit := err
		if err == nil {
			misfit = w.checkPayload(value)
		}
		w.fail(&p.payload, theValue, misfit)
	}
	if w.masker != nil {
		unmasked := err
		if err == nil {
			unmasked = w.finishMask(value)
		}
		w.fail(&p.mask, theValue, unmasked)
	}
	if err == nil && d.repeated {
		return errRepeated
	}
	return err
}

// checkSubject returns nil if a key or value names a schema of its subject.
func (w *batchProcessor) checkSubject(e typedPayload, strategy topicconfig.Strategy, suffix string) error {
	if e.Type == (serde.Type{}) {
		return errNoID
	}
	name := subjectName{first: w.policy.topic, second: suffix}
	if strategy != topicconfig.TopicName {
		if name.second = e.RecordName(); name.second == "" {
			return violationError("names a schema that has no record name or title")
		}
		if name.dash = "-"; strategy == topicconfig.RecordName {
			name.first, name.dash = "", ""
		}
	}
	err := w.schemas.registered(w.ctx, e.name, name)
	if _, refused := errors.AsType[violationError](err); refused && strategy != topicconfig.TopicName && w.schemas.access != AllSchemas {
		return violationError("names a schema that is not registered under the subject that " + string(strategy) + " chooses")
	}
	return err
}

// errRepeated: readers differ in which of the fields they take, so no check of either holds.
const errRepeated = violationError("has two fields with the same name")

// checkPayload checks what decoding has not.
func (w *batchProcessor) checkPayload(e typedPayload) error {
	if w.decoder.repeated {
		return errRepeated
	}
	if e.JSON != nil {
		return e.JSON.Validate(w.ctx, e.data)
	}
	return nil
}

// finishMask sets masked, or returns why the decoded value cannot be masked.
func (w *batchProcessor) finishMask(e typedPayload) error {
	d := &w.decoder
	if d.misfit != nil {
		return d.misfit
	}
	if n := &d.nodes[d.root]; !n.hasParts() && (d.root == 0 || n.kind != nullNode) {
		return violationError("has no fields") // it could be a secret, or a text with fields in it
	}
	// Avro, Protobuf and Connect's JSON fit by the way they are masked.
	if e.JSON != nil && string(d.out) != d.in {
		if err := e.JSON.Validate(w.ctx, d.out); err != nil {
			return fmt.Errorf("after the masks %w", err)
		}
	}
	w.masker.countValue()
	w.masked = append(append(w.masked[:0], e.prefix...), d.out...)
	if w.masked == nil {
		w.masked = []byte{} // an empty message is no tombstone
	}
	return nil
}
