package topicconfig

import (
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"
)

// The properties of a policy.
const (
	PolicyKeySchema     = "confluent.key.schema.validation"
	PolicyKeyStrategy   = "confluent.key.subject.name.strategy"
	PolicyValueSchema   = "confluent.value.schema.validation"
	PolicyValueStrategy = "confluent.value.subject.name.strategy"
	PolicyPayload       = "tidewater.policy.payload"
	PolicyRules         = "tidewater.policy.rules"
	PolicyTrialRules    = "tidewater.policy.trial.rules"
	PolicyMode          = "tidewater.policy.mode"
	PolicyMasks         = "tidewater.policy.masks"
	PolicyHashKey       = "tidewater.policy.hash.key"
)

// PolicyNames returns the canonical names of all properties of a policy.
func PolicyNames() []string {
	return []string{PolicyKeySchema, PolicyKeyStrategy, PolicyValueSchema, PolicyValueStrategy,
		PolicyPayload, PolicyRules, PolicyTrialRules, PolicyMode, PolicyMasks, PolicyHashKey}
}

// IsPolicy reports whether a name or alias is that of a property of a policy.
func IsPolicy(name string) bool {
	canonical, _ := Canonical(name)
	return slices.Contains(PolicyNames(), canonical)
}

// MayHavePolicy reports whether a topic's own properties can amount to a policy. It parses nothing,
// so the produce path can ask for each batch. Brokers have no defaults for policies.
func MayHavePolicy(own map[string]string) bool {
	return len(own) > 0 && (own[PolicyMasks] != "" || own[PolicyRules] != "" || own[PolicyTrialRules] != "" ||
		own[PolicyPayload] != "" || own[PolicyValueSchema] != "" || own[PolicyKeySchema] != "")
}

// Policy is what the broker checks and changes in the records of a topic before it stores them.
type Policy struct {
	Key, Value SchemaCheck
	// Payload requires that values can be decoded and fit their schemas. So must keys, if Key is on.
	Payload bool
	// Rules must be true for each record. TrialRules only count the records for which they are not.
	Rules, TrialRules []Rule
	// CountOnly makes all of the above count records instead of refusing them.
	CountOnly bool
	Masks     []Mask
	// HashKey is the id of the key for hashes; empty for the first of the key file.
	HashKey string
}

// SchemaCheck requires that keys or values name a schema which is registered under a subject.
type SchemaCheck struct {
	On       bool
	Strategy Strategy
}

// Strategy says how the subject of a schema is named.
type Strategy string

// Confluent's strategies, without their Java package.
const (
	TopicName       Strategy = "TopicNameStrategy"
	RecordName      Strategy = "RecordNameStrategy"
	TopicRecordName Strategy = "TopicRecordNameStrategy"

	strategyPackage = "io.confluent.kafka.serializers.subject."
)

// Rule is a named expression in CEL. Package policy compiles it.
type Rule struct{ Name, Expression string }

// Mask changes the fields at a path.
type Mask struct {
	// Path has the names from the root to the field. AnyField matches each name.
	Path   []string
	Action MaskAction
	// With is a JSON string, number or boolean: the new value for MaskReplace. For MaskHash it is
	// empty, or a string that names a scope.
	With string
}

// AnyField is the wildcard in a Mask's path.
const AnyField = "*"

// MaskAction is what a mask does.
type MaskAction string

// The actions of masks.
const (
	MaskRemove  MaskAction = "remove"
	MaskReplace MaskAction = "replace"
	MaskHash    MaskAction = "hash"
)

// Name returns the path, for messages and metrics. It is valid UTF-8, and differs for each path.
func (m Mask) Name() string {
	names := slices.Clone(m.Path)
	for i, name := range names {
		if quoted := strconv.Quote(name); name == "" || strings.ContainsAny(quoted, `.\`) {
			names[i] = quoted
		}
	}
	return strings.Join(names, ".")
}

func (m Mask) equal(o Mask) bool {
	return m.Action == o.Action && m.With == o.With && slices.Equal(m.Path, o.Path)
}

// Each record of a topic pays for its rules and masks, so these limits are low.
const (
	rulesMax = 16
	// RuleBytesMax limits an expression.
	RuleBytesMax = 1 << 10
	// MasksMax is how many masks a topic can have.
	MasksMax     = 64
	maskBytesMax = 512
)

func policyProperties() []Definition {
	const rulesAllowed = "up to 16 times NAME: EXPRESSION, with ; between them, as in: positive: value.amount > 0"
	rules := func(to func(*Settings) *[]Rule) Definition {
		return text(rulesAllowed, func(v string) bool { _, err := parseRules(v); return err == nil },
			func(s *Settings, v string) { *to(s), _ = parseRules(v) })
	}
	return slices.Concat(
		schemaProperties("key", func(s *Settings) *SchemaCheck { return &s.Policy.Key }),
		schemaProperties("value", func(s *Settings) *SchemaCheck { return &s.Policy.Value }),
		[]Definition{
			boolean(func(s *Settings, b bool) { s.Policy.Payload = b }).named(PolicyPayload, "false", Medium,
				"Whether the broker refuses a value that does not fit the schema that it names. A value without a schema must be JSON. "+
					"With "+PolicyKeySchema+", keys must fit their schemas, too."),
			rules(func(s *Settings) *[]Rule { return &s.Policy.Rules }).named(PolicyRules, "", Medium,
				"Expressions in CEL over value, key and headers. The broker refuses a batch unless all are true for each record."),
			rules(func(s *Settings) *[]Rule { return &s.Policy.TrialRules }).named(PolicyTrialRules, "", Low,
				"Rules that refuse nothing. The metric tidewater_policy_violations_total counts the records that break them."),
			oneOf([]string{"enforce", "count"}, func(s *Settings, v string) { s.Policy.CountOnly = v == "count" }).named(PolicyMode, "enforce", Low,
				"Whether the checks of schemas, payloads and rules refuse records, or only count them. Masks apply in both modes."),
			text(`up to 64 times PATH: remove, PATH: replace VALUE or PATH: hash, with ; between them, as in: user.email: hash; card: replace "***"`,
				func(v string) bool { _, err := parseMasks(v); return err == nil },
				func(s *Settings, v string) { s.Policy.Masks, _ = parseMasks(v) }).named(PolicyMasks, "", Medium,
				"Fields of JSON, Avro and Protobuf values that the broker changes before it stores a record. It refuses values that it cannot decode."),
			text("the 16 hexadecimal digits that identify a key, or no value", regexp.MustCompile(`^([0-9a-f]{16})?$`).MatchString,
				func(s *Settings, v string) { s.Policy.HashKey = v }).named(PolicyHashKey, "", Low,
				"The key in policy-key-file with which masks hash. Without a value, the broker sets it to the first key of the file."),
		})
}

// schemaProperties returns the properties that check the schema ids of keys or of values.
func schemaProperties(part string, to func(*Settings) *SchemaCheck) []Definition {
	short := func(v string) Strategy { return Strategy(strings.TrimPrefix(v, strategyPackage)) }
	return []Definition{
		boolean(func(s *Settings, b bool) { to(s).On = b }).named("confluent."+part+".schema.validation", "false", Medium,
			"Whether the broker refuses a "+part+" that does not name a schema of its subject in the schema registry. Null passes.").
			alias("redpanda." + part + ".schema.id.validation"),
		text("TopicNameStrategy, RecordNameStrategy, TopicRecordNameStrategy, also with Confluent's Java package",
			func(v string) bool {
				return slices.Contains([]Strategy{TopicName, RecordName, TopicRecordName}, short(v))
			},
			func(s *Settings, v string) { to(s).Strategy = short(v) }).
			named("confluent."+part+".subject.name.strategy", string(TopicName), Low,
				"The subject of a "+part+"'s schema: TOPIC-"+part+", the name of the schema's record, or TOPIC-RECORD.").
			alias("redpanda." + part + ".subject.name.strategy"),
	}
}

// policyReason says what is wrong with the text of rules or masks. It returns nil for other
// properties.
func policyReason(name, value string) (err error) {
	switch name {
	case PolicyRules, PolicyTrialRules:
		_, err = parseRules(value)
	case PolicyMasks:
		_, err = parseMasks(value)
	}
	return err
}

// cutUnquoted is strings.Cut for a separator outside quotes.
func cutUnquoted(s string, separator byte) (before, after string, found bool) {
	var quote byte
	for i := 0; i < len(s); i++ {
		switch c := s[i]; {
		case quote != 0 && c == '\\':
			i++
		case quote != 0:
			if c == quote {
				quote = 0
			}
		case c == '"' || c == '\'':
			quote = c
		case c == separator:
			return strings.TrimSpace(s[:i]), strings.TrimSpace(s[i+1:]), true
		}
	}
	return strings.TrimSpace(s), "", false
}

// eachEntry calls add with both halves of each entry in "A: B; C: D".
func eachEntry(v string, entriesMax int, add func(left, right string) error) error {
	for n := 1; v != ""; {
		var entry string
		if entry, v, _ = cutUnquoted(v, ';'); entry == "" {
			continue
		}
		left, right, _ := cutUnquoted(entry, ':')
		switch {
		case n > entriesMax:
			return fmt.Errorf("has more than %d entries", entriesMax)
		case left == "" || right == "":
			return fmt.Errorf("entry %d needs a colon with text on both sides", n)
		}
		if err := add(strings.Clone(left), strings.Clone(right)); err != nil { // without their padding
			return fmt.Errorf("entry %d %w", n, err)
		}
		n++
	}
	return nil
}

var ruleName = regexp.MustCompile(`^[A-Za-z0-9_-]{1,64}$`)

func parseRules(v string) (rules []Rule, _ error) {
	err := eachEntry(v, rulesMax, func(name, expression string) error {
		switch {
		case !ruleName.MatchString(name):
			return errors.New("needs a name of up to 64 letters, digits, _ and -")
		case len(expression) > RuleBytesMax:
			return fmt.Errorf("has an expression of more than %d bytes", RuleBytesMax)
		case slices.ContainsFunc(rules, func(r Rule) bool { return r.Name == name }):
			return errors.New("has the name of an earlier rule")
		}
		rules = append(rules, Rule{name, expression})
		return nil
	})
	return rules, err
}

func parseMasks(v string) (masks []Mask, _ error) {
	var folded [][]string // the paths of masks; each is compared with all others
	err := eachEntry(v, MasksMax, func(path, action string) (err error) {
		if len(path)+len(action) > maskBytesMax {
			return fmt.Errorf("has more than %d bytes", maskBytesMax)
		}
		verb, with, _ := cutUnquoted(action, ' ')
		m := Mask{Action: MaskAction(verb), With: with}
		if m.Path, err = parsePath(path); err != nil {
			return err
		}
		if !m.validAction() {
			return errors.New(`needs one of: remove, hash, hash "SCOPE", replace with a JSON string, number or boolean`)
		}
		// With overlaps, a new mask could take the place of an old one.
		own := foldCase(m.Path)
		if i := slices.IndexFunc(folded, func(other []string) bool { return overlap(own, other) }); i >= 0 {
			return fmt.Errorf("can match the same field as entry %d, or a part of it", i+1)
		}
		masks, folded = append(masks, m), append(folded, own)
		return nil
	})
	return masks, err
}

func parsePath(text string) (path []string, _ error) {
	for more := true; more; {
		var name string
		name, text, more = cutUnquoted(text, '.')
		quoted := strings.HasPrefix(name, `"`)
		// Rules begin with "value.", and masks do not. Such a mask would match nothing.
		if len(path) == 0 && more && name == "value" {
			return nil, fmt.Errorf(`begins inside the value, so write %s; for a field that is named value, write "value".%[1]s`, text)
		}
		// A path in the style of JSONPath would match nothing, and the secret would be stored.
		if quoted && json.Unmarshal([]byte(name), &name) != nil ||
			!quoted && name != AnyField && (name == "" || name == "$" || strings.ContainsAny(name, "\"'[]*,/ \t\n")) {
			return nil, errors.New(`needs a path of names with dots between them, as in user.email, *.card or "first name"`)
		}
		path = append(path, name)
	}
	return slices.Clone(path), nil // without spare room, because thousands of topics can have masks
}

func (m Mask) validAction() bool {
	var with any
	_ = json.Unmarshal([]byte(m.With), &with) // with stays nil
	switch with := with.(type) {
	case string:
		return m.Action == MaskReplace || m.Action == MaskHash && with != ""
	case float64, bool:
		return m.Action == MaskReplace
	}
	return m.With == "" && (m.Action == MaskRemove || m.Action == MaskHash)
}

// foldCase returns names that are equal exactly if strings.EqualFold holds for the given ones. That
// function takes microseconds for a long name outside ASCII.
func foldCase(path []string) []string {
	folded := make([]string, len(path))
	for i, name := range path {
		folded[i] = strings.Map(func(r rune) rune {
			// SimpleFold passes through the spellings of a letter upwards, and then returns to the lowest.
			for {
				next := unicode.SimpleFold(r)
				if next <= r {
					return next
				}
				r = next
			}
		}, name)
	}
	return folded
}

// overlap reports whether two folded paths can match the same field, or a part of it.
func overlap(a, b []string) bool {
	for i := range min(len(a), len(b)) {
		if a[i] != AnyField && b[i] != AnyField && a[i] != b[i] {
			return false
		}
	}
	return true
}

// On reports whether the policy does anything.
func (p Policy) On() bool { return p.validates() || len(p.TrialRules)+len(p.Masks) > 0 }

func (p Policy) validates() bool { return p.Key.On || p.Value.On || p.Payload || len(p.Rules) > 0 }

// Enforces reports whether a rule or a check of schemas can refuse a record.
func (p Policy) Enforces() bool { return p.validates() && !p.CountOnly }

// Refuses reports whether the policy can refuse a record.
func (p Policy) Refuses() bool { return p.Enforces() || len(p.Masks) > 0 }

// Hashes reports whether the policy needs a key.
func (p Policy) Hashes() bool {
	return slices.ContainsFunc(p.Masks, func(m Mask) bool { return m.Action == MaskHash })
}

// Equal reports whether two policies are the same.
func (p Policy) Equal(o Policy) bool {
	return p.validatesLike(o) && slices.EqualFunc(p.Masks, o.Masks, Mask.equal) && p.HashKey == o.HashKey
}

func (p Policy) validatesLike(o Policy) bool {
	return p.Key == o.Key && p.Value == o.Value && p.Payload == o.Payload && p.CountOnly == o.CountOnly &&
		slices.Equal(p.Rules, o.Rules) && slices.Equal(p.TrialRules, o.TrialRules)
}

// Weakens says how a change from old to p can let through or reveal what old did not. It returns ""
// if the change only adds protection.
func (p Policy) Weakens(old Policy) string {
	for _, m := range old.Masks {
		if !slices.ContainsFunc(p.Masks, m.equal) {
			return "removes or changes the mask of " + m.Name()
		}
	}
	for _, m := range p.Masks {
		if m.Action == MaskHash && m.With != "" && !slices.ContainsFunc(old.Masks, m.equal) {
			return "hashes in a scope that other topics share, so their hashes could be guessed here"
		}
	}
	switch {
	case old.Hashes() && p.HashKey != old.HashKey:
		return "changes the key of the hashes"
	case len(old.Masks) > 0 && !p.validatesLike(old):
		return "changes the checks of a topic with masks, and checks can reveal the original values"
	case old.CountOnly || !old.validates():
		return ""
	case p.CountOnly:
		return "makes the checks only count"
	case old.Key.On && p.Key != old.Key || old.Value.On && p.Value != old.Value || old.Payload && !p.Payload:
		return "removes or changes a check of schemas"
	case len(old.Rules) > 0 && len(p.Masks) > len(old.Masks):
		return "adds a mask to a topic with rules, and masked values could break them"
	}
	for _, r := range old.Rules {
		if !slices.Contains(p.Rules, r) {
			return "removes or changes the rule " + r.Name
		}
	}
	return ""
}

// RulesBeforeMask returns the names of the rules that p keeps from old, if p masks a new path.
// Rules see the originals, so the author of the mask has to confirm them. The counting ones refuse
// nothing.
func (p Policy) RulesBeforeMask(old Policy) (counting, enforced []string) {
	isNew := func(m Mask) bool {
		return !slices.ContainsFunc(old.Masks, func(o Mask) bool { return slices.Equal(m.Path, o.Path) })
	}
	if !slices.ContainsFunc(p.Masks, isNew) {
		return nil, nil
	}
	kept := func(rules, before []Rule) (names []string) {
		for _, r := range rules {
			if slices.Contains(before, r) {
				names = append(names, r.Name)
			}
		}
		return names
	}
	counting, enforced = kept(p.TrialRules, old.TrialRules), kept(p.Rules, old.Rules)
	if p.CountOnly {
		return append(counting, enforced...), nil
	}
	return counting, enforced
}

// KeepPolicy returns props with those properties of a policy from own that props omits.
func KeepPolicy(own, props map[string]string) map[string]string {
	named, _ := Normalize(props)
	out := Merge(nil, props)
	for _, name := range PolicyNames() {
		value, had := own[name]
		if _, replaced := named[name]; had && !replaced {
			out[name] = value
		}
	}
	return out
}

// LacksKey reports whether the policy hashes with a key that is not among those with these ids.
func (p Policy) LacksKey(ids []string) bool {
	return p.Hashes() && (len(ids) == 0 || p.HashKey != "" && !slices.Contains(ids, p.HashKey))
}
