package tables

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"tidewater/catalog"
	"tidewater/internal/objstore"
	"tidewater/internal/observe/problem"
	"tidewater/internal/record"
)

// examplesMax is how many tables the problem of a catalog names.
const examplesMax = 3

// tableProblem is the problem of one table.
type tableProblem struct {
	problem.Problem
	table string
	// shared says what has failed, if the cause is a catalog and may stop all its tables.
	shared string
	// topic is set in the result of Tables.failing.
	topic record.TopicID
}

// perCatalog returns one problem for all faults that a catalog has caused, and the other faults as
// they are. Otherwise an outage would push all other tables out of the cluster's status.
func perCatalog(faults []tableProblem) (out []problem.Problem) {
	groups := map[string][]tableProblem{}
	for _, f := range faults {
		if f.shared == "" {
			out = append(out, f.Problem)
		} else {
			groups[f.shared] = append(groups[f.shared], f)
		}
	}
	for shared, group := range groups {
		slices.SortFunc(group, func(x, y tableProblem) int { return cmp.Compare(x.table, y.table) })
		p := group[0].Problem
		if len(group) > 1 {
			p.Cause = fmt.Sprintf("%s for %d tables (%s). For example, %s", shared, len(group), examples(group), p.Cause)
		}
		out = append(out, p)
	}
	return out
}

// examples names the first tables. The names are cut, so that the status has room for the error.
func examples(group []tableProblem) string {
	var names []string
	for _, f := range group[:min(len(group), examplesMax)] {
		names = append(names, fmt.Sprintf("%.80s", f.table))
	}
	if more := len(group) - len(names); more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names, ", "), more)
	}
	return strings.Join(names, ", ")
}

// sharedFailure returns fault.shared for the error of a table's round.
func sharedFailure(one *tableWriter, err error) string {
	kinds := []error{catalog.ErrUnavailable, catalog.ErrUnknown, catalog.ErrDenied, catalog.ErrInvalid,
		objstore.ErrUnavailable, objstore.ErrDenied, context.DeadlineExceeded}
	if one.external == "" || !slices.ContainsFunc(kinds, func(kind error) bool { return errors.Is(err, kind) }) {
		return ""
	}
	return "commits to catalog " + one.external + " fail"
}
