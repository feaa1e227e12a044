package preview

import (
	"github.com/apache/iceberg-go/view"

	"tidewater/internal/phrase"
)

const (
	// sqlShownMax limits the characters of one SQL text on a view's page, and dialectsShown the texts.
	sqlShownMax   = 64 << 10
	dialectsShown = 8
)

// ViewText is the SQL of a view in one dialect.
type ViewText struct{ Dialect, Text string }

// ViewTexts returns as much of a view's SQL as its page shows.
func ViewTexts(version *view.Version) (texts []ViewText) {
	for _, r := range version.Representations[:min(len(version.Representations), dialectsShown)] {
		texts = append(texts, ViewText{phrase.Shorten(r.Dialect, 60), phrase.Shorten(r.Sql, sqlShownMax)})
	}
	return texts
}
