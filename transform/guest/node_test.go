package guest

import (
	"encoding/json"
	"flag"
	"math/rand/v2"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/dop251/goja"
)

var (
	nodeSeed  = flag.Uint64("node-seed", 1, "the first seed of TestScriptsAgreeWithNode")
	nodeSeeds = flag.Uint64("node-seeds", 0, "how many seeds TestScriptsAgreeWithNode runs; it needs Node.js")
)

// scriptGrammar has the alternatives for each «symbol» of an expression, with white space between
// them. A space within one is written as ␣.
var scriptGrammar = map[string]string{
	"expression": `«match» «match» «match» «string» «arithmetic» «date» «collection» «json»`,
	"match": `«regexp».test(«text») «regexp».exec(«text») «regexp».exec(«text»)?.groups «text».match(«regexp») «text».search(«regexp»)
		«text».replace(«regexp»,«with») «text».replace(«regexp»,«with») «text».split(«regexp») [...«text».matchAll(/«pattern»/gu)].map(m=>m.index)`,
	"regexp": `/«pattern»/ /«pattern»/«flags» /«pattern»/«flags» RegExp(/«pattern»/.source,"«flags»")`,
	"flags":  `g gu gu u i gi giu gm gs y`,
	"pattern": `«term» «term» «term»«term» «term»«term»«term» ^«term» «term»$ «term»|«term» («term»)«term» (?<a>«term»)(«term») («term»)\1 \b«term» «term»\B
		«term»(?=«term») «term»(?!«term») (?<=«term»)«term» (?<!«term»)«term» (?<a>«term»)\k<a> (?:(«atom»)|«atom»)+`,
	"term": `«atom» «atom» «atom»+ «atom»* «atom»? «atom»+? «atom»{2} «atom»{1,3}`,
	"atom": `a e é ß k 1 - @ 😀 (?:🤔|😀) \ud83d[\ude00-\ude4f] . . \. \d \D \w \W \s \S \n [a-z] [^a-z] [\w.-] [^\s@] [\d\s] [^\W\d] [^] [à-ü] \u00e9 \x41 \u{1F600}
		\p{L} \p{Lu} \P{L} \p{N} [\p{L}\d] [^\p{Ll}] \p{Script=Greek} \p{Letter} \p{Emoji_Presentation}`,
	"with": `"*" "[$&]" "$1" "$2$1" "$<a>" "$$" "$'" m=>m.length (...a)=>a.length`,
	"text": `"«word»" "«word»«word»" "«word»␣«word»«word»"`,
	"word": `José Abc aa 12 2026-01 ada@example.com Straße ΟΔΟΣ İı ٣٤ 日本 😀 e\u0301 \n \r\n \t \u00a0 \u2028 \ufeff _ K p{L} %41 ,`,
	"string": `«text».«method»() «text».«cut»(«small»,«small») «text».«find»(«text») «text».padStart(12,«text») «text».split("") [...«text»]
		«text».normalize("NFD") «text».replaceAll("a",«with») «text».codePointAt(«small») «text».at(«small») «text»<«text»
		encodeURIComponent(«text») decodeURIComponent(«text») «text».localeCompare(«text») «text».localeCompare(«text»,"en",{numeric:true})
		«text».toLocaleUpperCase("tr")`,
	"method": `toUpperCase toLowerCase trim trimStart trimEnd normalize toLocaleLowerCase`,
	"cut":    `slice substring substr`,
	"find":   `indexOf lastIndexOf includes startsWith endsWith split`,
	"small":  `0 1 2 3 7 -1 -4`,
	"digit":  `0 1 2 3 4 5 5 6 7 8 9`,
	"number": `(«small») («digit».«digit»«digit»5) (-«digit».5) (1«digit»«digit»«digit».«digit») («digit»e21) («digit»e-7) (2147483648) (4294967295)
		(9007199254740991) (-0) NaN Infinity`,
	"arithmetic": `«number»«operator»«number» «number»«operator»«numeral» «number».«format»(«digit») «number».toString(16) Math.«math»(«number»)
		Number(«numeral») parseInt(«numeral») parseFloat(«numeral») BigInt(«numeral»)*3n «number».toLocaleString("de-DE") «number».toLocaleString()`,
	"operator": `+ - * / % | & ^ << >> >>> < ==`,
	"format":   `toFixed toPrecision toExponential`,
	"math":     `round floor ceil trunc abs sign sqrt fround`,
	"numeral":  `"" "␣12␣" "0x1f" "1e3" "1_000" "12px" ".5" "-0" "010" "1,5" "Infinity" "inf" "1500000000000000001" null true`,
	"date":     `new␣Date(«moment»).«part»() Date.UTC(2026,«small»,«small») new␣Date(«moment»).setUTCMonth(«small»)`,
	"moment": `"2026-0«digit»-1«digit»" "2026-01-31T0«digit»:30:00«zone»" "2026-01-31␣12:00:00.123456«zone»" "Sat,␣31␣Jan␣2026␣06:00:00␣GMT" "1/31/2026"
		"31␣Jan␣2026␣06:00:00«zone»" "2026/01/31␣06:00«zone»" "2026-13-01" "2026-02-30" "0000-00-00␣00:00:00" "" 1769839200123 «number» 2026,«small»,31`,
	"zone": `Z +01:00 -0530 .5Z -05 -08:00 ␣-0700 ␣+0200 ␣UTC ␣EST`,
	"part": `getTime toISOString toJSON toUTCString toDateString getUTCDay getHours getFullYear toLocaleDateString toLocaleString toLocaleTimeString`,
	"list": `[«number»,«number»,«number»] [«text»,«text»,null,«small»] [[«small»],[«text»,[1]]]`,
	"collection": `«list».sort() «list».flat() «list».join() «list».slice(«small») «list».splice(«small»,«small») «list».includes(«number») [...new␣Set(«list»)]
		Object.keys({[«text»]:1,[«small»]:2,[«small»]:3}) Object.fromEntries(«list».entries())`,
	"json": `JSON.parse(«source») JSON.stringify(JSON.parse(«source»),null,«small») JSON.parse(«source»,(k,v)=>k=="a"?undefined:[k,v])
		JSON.stringify(JSON.parse(«source»),["b","a","b"]) JSON.stringify(«list»,(k,v)=>v===1?undefined:v) JSON.stringify({a:new␣Date(0),b:Object(1)},["a","b"])`,
	"source": "String.raw`«value»`",
	"value": `«text» «small» 0.«digit»1 null true "\ud83d" "\ud83d\ude00\/" [] [«value»,␣«value»] {"a":«value»,"b":«value»} {"a":1,«text»:2,"a":«value»}
		{"__proto__":«value»} 01 [1,]`,
}

var grammarSymbol = regexp.MustCompile(`«\w+»`)

func expand(r *rand.Rand, text string) string {
	return grammarSymbol.ReplaceAllStringFunc(strings.ReplaceAll(text, "␣", " "), func(symbol string) string {
		choices := strings.Fields(scriptGrammar[strings.Trim(symbol, "«»")])
		return expand(r, choices[r.IntN(len(choices))])
	})
}

// answerScript defines a function that returns the value of an expression as one line.
const answerScript = `function answer(expression) {
	const show = (_, v) => Object.is(v, -0) ? "-0" : ["number", "bigint", "undefined"].includes(typeof v) ? typeof v + " " + v : v
	try { return JSON.stringify(eval(expression), show) } catch (e) { return "throws" }
}
`

// nodeDeviates matches the expressions for which Node.js is no reference. It rejects ISO 8601's
// zone without minutes. With the flag u, it finds empty matches inside a surrogate pair.
var nodeDeviates = regexp.MustCompile(`T[\d:]+-05"|😀.*(\(\?<?!|\\B).*[/"]g?i?u|(\(\?<?!|\\B).*[/"]g?i?u.*😀`)

// An expression has the value that it has in Node.js, or it throws.
func TestScriptsAgreeWithNode(t *testing.T) {
	if *nodeSeeds == 0 {
		t.Skip("run make scripts-test")
	}
	g := started(t, append([]byte(answerScript), onRecord("return {value: answer(record.value)}")...))
	var equal, thrown int
	for seed := *nodeSeed; seed < *nodeSeed+*nodeSeeds; seed++ {
		r, expressions := rand.New(rand.NewPCG(seed, 0)), make([]string, 2000)
		for i := range expressions {
			for expressions[i] == "" || nodeDeviates.MatchString(expressions[i]) {
				expressions[i] = expand(r, "«expression»")
			}
		}
		list, _ := json.Marshal(expressions)
		node := exec.CommandContext(t.Context(), "node")
		node.Env = append(node.Environ(), "TZ=UTC", "LC_ALL=en_US.UTF-8")
		node.Stdin = strings.NewReader(answerScript + "console.log(" + string(list) + `.map(answer).join("\n"))`)
		out, err := node.Output()
		if err != nil {
			t.Fatal(err)
		}
		want := strings.Split(string(out), "\n")
		for i := range expressions {
			// A script with this expression would be refused, but eval skips that check.
			if tree, err := goja.Parse(scriptName, expressions[i]); err == nil && checkLiterals(tree) != nil {
				expressions[i] = "throw 0"
			}
		}
		var answers []string
		for len(answers) < len(expressions) {
			outputs, _, err := g.all(recordsOf(expressions[len(answers):]...))
			for _, o := range outputs {
				answers = append(answers, string(o.Value))
			}
			if err != nil { // a failure that the script cannot catch
				answers = append(answers, "throws")
			}
		}
		for i, got := range answers {
			switch got {
			case want[i]:
				equal++
			case "throws":
				thrown++
			default:
				t.Errorf("seed %d: %s is %s, and in Node.js %s", seed, expressions[i], got, want[i])
			}
		}
	}
	if t.Logf("%d answers are equal, and %d expressions throw only here", equal, thrown); thrown > equal/5 {
		t.Error("too many expressions throw")
	}
}
