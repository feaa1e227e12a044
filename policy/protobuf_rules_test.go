package policy

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"cel.dev/cel-go/cel"
	"cel.dev/cel-go/common/types"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/dynamicpb"

	"tidewater/internal/limit/memory"
	"tidewater/internal/logio"
	"tidewater/internal/topicconfig"
	"tidewater/schema/language"
	"tidewater/schema/protobuf"
)

var (
	rulesSeed  = flag.Uint64("rules-seed", 1, "the first seed of TestRulesAgreeWithCELsProtobuf")
	rulesSeeds = flag.Uint64("rules-seeds", 2, "how many seeds TestRulesAgreeWithCELsProtobuf runs")
)

// ruleFields are the fields f0, f1 and so on of a message. Each has a type, values in Protobuf's
// JSON, and conditions in which X and Y stand for that field in two messages.
var ruleFields = [][3]string{
	{"string", `""; "XX"`, `X == "XX"; size(X) > 0; X < Y`},
	{"optional string", `""; "XX"`, `X != "XX"; X == ""`},
	{"bytes", `""; "YQ=="`, `X == b"a"; size(X) == 0`},
	{"bool", `true; false`, `X; X || Y`},
	{"sint32", `0; -1; 7`, `X < 0; X + 1 == 8; X in [0, 7]; X > 0.5`},
	{"optional int64", `0; "9223372036854775807"`, `X == 0; X > 9223372036854775806`},
	{"uint64", `0; "18446744073709551615"`, `X > 1u; X == 0u; type(X) == uint`},
	{"float", `0; 0.1; "NaN"; -0.0`, `X == 0.1; X == 0.0; X != X`},
	{"State", `0; 1; 2; 9`, `X == 1; 1 != X; X in [1, 9]; X > 0; X < Y; int(X) == 2; X in {1: 1}; [X, 1] == [1, Y]; type(X) == int; X + 1 == 2; 0 < X`},
	{"repeated State", `[]; [1, 2]`, `1 in X; [1, 2] == X; X.all(s, s != 2)`},
	{"repeated string", `[]; ["a", ""]`, `"a" in X; X == []; size(X + Y) == 2`},
	{"map<string, int32>", `{}; {"a": 0}`, `has(X.a); "a" in X; X == {"a": 0}; X.all(k, X[k] > 0)`},
	{"map<int32, string>", `{}; {"1": "a"}`, `1 in X; X[1] == "a"; X.exists(k, k == 1); {1: "a"} == X`},
	{"map<bool, State>", `{}; {"true": 1}`, `true in X; {true: 1} == X`},
	{"Part", `{}; {"a": ""}; {"b": 0}; {"b": 1}`, `has(X.a); X.a == ""; X.b == 1; X == null; type(X) == map`},
	{"repeated Part", `[]; [{}]; [{"b": 1}, {"a": "x"}]`, `X.exists(p, has(p.b)); X.all(p, p in Y); X.all(p, p.b == 0)`},
	{"google.protobuf.StringValue", `""; "XX"`, `X != "XX"; X == null; X in ["XX"]; X.startsWith("X")`},
	{"google.protobuf.Int32Value", `0; 5`, `X == 0; X != null; X > 1`},
	{"google.protobuf.UInt64Value", `0; 5`, `X != 5u`},
	{"google.protobuf.BoolValue", `true; false`, `X == false; X != true`},
	{"google.protobuf.FloatValue", `0; 1.5`, `X != 1.5`},
	{"repeated google.protobuf.BytesValue", `[]; ["", "YQ=="]`, `b"a" in X`},
	{"google.protobuf.Timestamp", `"1970-01-01T00:00:00Z"; "2026-01-31T06:00:00.5Z"`,
		`X > timestamp("2020-01-01T00:00:00Z"); X != timestamp(0); X.getHours() == 6; X - Y > duration("1s"); X == null`},
	{"google.protobuf.Duration", `"0s"; "-1.5s"; "315576000000s"`, `X < duration("0s"); X != duration("-1.5s")`},
	{"google.protobuf.Struct", `{}; {"a": null}; {"a": [1, {"b": "x"}]}`, `has(X.a); X.a == null; X == {}; X.a[1].b == "x"; size(X) == 1`},
	{"google.protobuf.Value", `null; 1; "x"; false; [1]; {"a": 1}`, `X == null; X != 1; X == "x"; X == [1]; type(X) == map`},
	{"google.protobuf.ListValue", `[]; [1, null]`, `1 in X; size(X) == 0`},
	{"google.protobuf.Any", `{"@type": "type.googleapis.com/google.protobuf.StringValue", "value": "x"}`, `X != "x"; "x" in [X]; X == null`},
}

func ruleSchema() string {
	text := `syntax = "proto3";`
	for _, name := range []string{"any", "duration", "struct", "timestamp", "wrappers"} {
		text += `import "google/protobuf/` + name + `.proto";`
	}
	text += "message All { All inner = 100;"
	for i, f := range ruleFields {
		text += fmt.Sprintf("%s f%d = %d;", f[0], i, i+1)
	}
	return text + "} enum State { NEW = 0; PAID = 1; LOST = 2; } message Part { oneof one { string a = 1; int32 b = 2; } }"
}

func pick(r *rand.Rand, choices string) string {
	all := strings.Split(choices, "; ")
	return all[r.IntN(len(all))]
}

func randomMessage(r *rand.Rand, depth int) string {
	var fields []string
	for i, f := range ruleFields {
		if r.IntN(3) > 0 {
			fields = append(fields, fmt.Sprintf(`"f%d":%s`, i, pick(r, f[1])))
		}
	}
	if r.IntN(3) > depth {
		fields = append(fields, `"inner":`+randomMessage(r, depth+1))
	}
	return "{" + strings.Join(fields, ",") + "}"
}

// A rule has the result that it has with cel-go's own support for Protobuf. It may fail instead
// only on an Any, or with an enum on the right of <.
func TestRulesAgreeWithCELsProtobuf(t *testing.T) {
	w := newWorld(t)
	file, _, err := protobuf.ParseFile(ruleSchema(), nil)
	if err != nil {
		t.Fatal(err)
	}
	env, err := cel.NewEnv(cel.TypeDescs(file), cel.Variable("value", cel.DynType), cel.CrossTypeNumericComparisons(true))
	if err != nil {
		t.Fatal(err)
	}
	id, of := w.register(language.Protobuf, ruleSchema())+"\x00", file.Messages().Get(0)
	for seed := *rulesSeed; seed < *rulesSeed+*rulesSeeds; seed++ {
		r := rand.New(rand.NewPCG(seed, 0))
		var values [8]string
		for i := range values {
			values[i] = protobufOrder(t, of, randomMessage(r, 0))
		}
		for i, f := range ruleFields {
			for condition := range strings.SplitSeq(f[2]+"; has(X); X == Y", "; ") {
				path := func() string {
					return fmt.Sprintf("%s.f%d", pick(r, "value; value; value.inner; value.inner.inner"), i)
				}
				rule := strings.NewReplacer(`"XX"`, `"XX"`, `"X"`, `"X"`, `X`, path(), `Y`, path()).Replace(condition)
				tree, issues := env.Compile(rule)
				reference, err := env.Program(tree)
				if err != nil {
					t.Fatal(rule, issues, err)
				}
				p := w.policy(topicconfig.PolicyRules, "r: "+rule)
				mayFail := f[0] == "google.protobuf.Any" || condition == "0 < X"
				for _, value := range values {
					m := dynamicpb.NewMessage(of)
					if err := proto.Unmarshal([]byte(value), m); err != nil {
						t.Fatal(err)
					}
					want, _, _ := reference.Eval(map[string]any{"value": m})
					_, err := w.store(p, valued(id+value))
					isTrue, isFalse := err == nil, strings.HasSuffix(fmt.Sprint(err), "is false")
					if (isTrue != (want == types.True) || isFalse != (want == types.False)) && (isTrue || isFalse || !mayFail) {
						t.Errorf("seed %d: %s on %s: got %v, want %v", seed, rule, f[0], err, want)
						break
					}
				}
			}
		}
	}
}

func TestValuesThatHarmTheProtobufLibraryAreRefused(t *testing.T) {
	var fields strings.Builder
	for i := range 1000 {
		fmt.Fprintf(&fields, "int32 f%d = %d;", i, i+4)
	}
	w := newWorld(t)
	id := w.register(language.Protobuf, `syntax = "proto3"; message M { map<int32, int32> m = 3; oneof o {`+fields.String()+`} }`) + "\x00"
	for _, p := range []*Policy{w.policy(topicconfig.PolicyPayload, "true"), w.masks("f0: remove")} {
		w.want(p, valued(id+"\x1a\x04\x08\x01\x0a\x00"), string(errProtobuf))
		w.want(p, valued(id+strings.Repeat("\x20\x01", 70_000)), string(errOneofs))
		w.want(p, valued(id+"\x20\x01"), "")
	}
}

func TestLargeTreeNeedsFreeMemory(t *testing.T) {
	w, resident := newWorld(t), int64(memory.CoveredMin/100*88-60<<20)
	w.checker.cfg.Memory.Measure(func() int64 { return resident }, func() {})
	id, p := w.register(language.Protobuf, `syntax = "proto3"; message M { repeated M m = 1; int32 n = 2; }`)+"\x00", w.masks("n: remove")
	large := valued(id + strings.Repeat("\x0a\x00", 50_000))
	for range 3 { // two do not fit together, so each must return its claim
		w.want(p, large, "")
	}
	resident = memory.CoveredMin
	if _, err := w.store(p, large); !errors.Is(err, logio.ErrNotChecked) {
		t.Errorf("in full memory, a large value gets %v", err)
	}
	w.want(p, valued(id+"\x0a\x00"), "")
}
