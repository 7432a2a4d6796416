package docs

import (
	"strings"
	"testing"
)

func TestIndex_ListsEveryPage(t *testing.T) {
	index := read(t, "../../docs/README.md")
	for _, page := range manualPages(t) {
		name := strings.TrimPrefix(page, "../../docs/")
		if name != "README.md" && !strings.Contains(index, "]("+name+")") {
			t.Errorf("docs/README.md does not link to %s", name)
		}
	}
}
