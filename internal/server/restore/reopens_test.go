package restore

import (
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

func TestReopens_NamesLaterRestrictions(t *testing.T) {
	restored := &users{enabled: true, users: []state.User{{Name: "ann", PasswordHash: "old"}, {Name: "root"}},
		roles: []state.Role{{Name: "readers"}}}
	later := &users{enabled: true,
		users:   []state.User{{Name: "ann", PasswordHash: "new"}, {Name: "bob"}, {Name: "root"}},
		records: []state.AdminRecord{{Kind: "suspended-user", Name: "bob"}}}
	lines := restored.reopens(later)
	for i, want := range []string{`: "ann"`, `: "readers"`, `: "suspended-user bob"`} {
		if len(lines) != 3 || !strings.HasSuffix(lines[i], want) {
			t.Errorf("line %d of %q does not end with %s", i, lines, want)
		}
	}
	if lines := later.reopens(later); len(lines) > 0 {
		t.Errorf("the newest state has the warnings %q", lines)
	}
}
