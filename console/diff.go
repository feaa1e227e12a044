package console

const (
	// diffCellsMax limits the table of diff: 2 MB. Above it, all lines between the first and the last
	// change count as changed.
	diffCellsMax = 1 << 20
	// diffLinesMax limits the lines that a page shows.
	diffLinesMax = 10_000
)

// diffLine is a line of either text. Change is "+", "-", or empty if both have the line.
type diffLine struct{ Change, Text string }

// diff returns the lines of two texts, matched by their longest common subsequence.
func diff(before, after []string) (out []diffLine) {
	for len(before) > 0 && len(after) > 0 && before[0] == after[0] {
		out, before, after = append(out, diffLine{"", before[0]}), before[1:], after[1:]
	}
	n, m := len(before), len(after)
	for n > 0 && m > 0 && before[n-1] == after[m-1] {
		n, m = n-1, m-1
	}
	i, j := 0, 0
	if (n+1)*(m+1) <= diffCellsMax {
		// common[at(i, j)] is the length of the longest common subsequence of before[i:n] and after[j:m].
		common, at := make([]uint16, (n+1)*(m+1)), func(i, j int) int { return i*(m+1) + j }
		for i := n - 1; i >= 0; i-- {
			for j := m - 1; j >= 0; j-- {
				if before[i] == after[j] {
					common[at(i, j)] = common[at(i+1, j+1)] + 1
				} else {
					common[at(i, j)] = max(common[at(i+1, j)], common[at(i, j+1)])
				}
			}
		}
		for i < n && j < m {
			switch {
			case before[i] == after[j]:
				out, i, j = append(out, diffLine{"", before[i]}), i+1, j+1
			case common[at(i+1, j)] >= common[at(i, j+1)]:
				out, i = append(out, diffLine{"-", before[i]}), i+1
			default:
				out, j = append(out, diffLine{"+", after[j]}), j+1
			}
		}
	}
	for _, rest := range []struct {
		change string
		lines  []string
	}{{"-", before[i:n]}, {"+", after[j:m]}, {"", after[m:]}} {
		for _, text := range rest.lines {
			out = append(out, diffLine{rest.change, text})
		}
	}
	return out
}
