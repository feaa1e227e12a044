package main

import (
	"regexp"
	"slices"
	"strings"
)

const (
	anyText  = `\.\.\.|…`
	anyID    = `[A-Za-z0-9_-]{22,}`
	anyDate  = `\d{4}-\d\d-\d\d(?:T[\d:.]+Z)?`
	anyBuild = `\(devel\)|v0\.1\.0`
	// anyNumber includes the unit, which depends on the size of the number.
	anyNumber = `\d+(?:\.\d+)?(?: ?(?:[µm]?s|[KMG]iB|[kMG]?B)\b)?`
)

var (
	// variable finds the parts of a shown line that may differ, with one group for each kind.
	variable = regexp.MustCompile(` ?(` + anyText + `) ?|(` + anyID + `)|(` + anyDate + `)|(` + anyBuild + `)|(` + anyNumber + `)`)
	// logTime is the start of a log line, which pages leave out.
	logTime = regexp.MustCompile(`^time=\S+`)
	// mixedCase tells an ID from a long name.
	mixedCase = regexp.MustCompile(`[a-z].*[A-Z]|[A-Z].*[a-z]`)
)

// missingLines returns the lines that the page shows for a step, and that the output lacks.
func missingLines(s *step, ignored []string, output string) []string {
	var printed, missing []string
	for line := range strings.Lines(output) {
		printed = append(printed, strings.Join(strings.Fields(logTime.ReplaceAllString(line, "")), " "))
	}
	for _, shown := range s.Output {
		if slices.ContainsFunc(ignored, func(text string) bool { return strings.Contains(shown, text) }) {
			continue
		}
		if !slices.ContainsFunc(printed, linePattern(shown, s.varies).MatchString) {
			missing = append(missing, shown)
		}
	}
	return missing
}

// linePattern returns the pattern of the lines that a shown line stands for. These lines have
// single spaces between their words.
func linePattern(shown string, numbersVary bool) *regexp.Regexp {
	shown = strings.Join(strings.Fields(shown), " ")
	pattern, end := "^", 0
	for _, at := range variable.FindAllStringSubmatchIndex(shown, -1) {
		pattern += regexp.QuoteMeta(shown[end:at[0]])
		end = at[1]
		text := shown[at[0]:end]
		switch {
		case at[2] >= 0:
			pattern += ".*"
		case at[4] >= 0 && len(text) == 22 && mixedCase.MatchString(text):
			pattern += anyID
		case at[4] >= 0 && numbersVary:
			pattern += regexp.MustCompile(`\d+`).ReplaceAllLiteralString(text, `\d+`)
		case at[6] >= 0:
			pattern += anyDate
		case at[8] >= 0:
			pattern += `\S+`
		case at[10] >= 0 && numbersVary:
			pattern += anyNumber
		default:
			pattern += regexp.QuoteMeta(text)
		}
	}
	return regexp.MustCompile(pattern + regexp.QuoteMeta(shown[end:]) + "$")
}
