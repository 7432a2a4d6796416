package health

import (
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/system/host"
)

func TestAboutDirectory(t *testing.T) {
	now := scene("vvv")
	now.ID = 7
	for _, tt := range []struct {
		name            string
		cluster         *Cluster
		owner, member   ID
		unasked, wanted string // titles
	}{
		{"a stopped member", now, 7, 2, "hint The member in /d is not running, warn The member in /d keeps its data in memory (tmpfs)", "warn The member in /d is not running, warn The member in /d keeps its data in memory (tmpfs)"},
		{"before a recover", now, 6, 2, "", "hint No member of this cluster uses /d"},
		{"a removed member", now, 7, 9, "", "hint No member of this cluster uses /d"},
		{"no owner", now, 0, 0, "hint The member in /d is not running, warn The member in /d keeps its data in memory (tmpfs)", "warn The member in /d is not running, warn The member in /d keeps its data in memory (tmpfs)"},
		{"no answer", &Cluster{}, 6, 2, "hint The member in /d is not running, warn The member in /d keeps its data in memory (tmpfs)", "warn The member in /d is not running, warn The member in /d keeps its data in memory (tmpfs)"},
	} {
		for asked, want := range map[bool]string{false: tt.unasked, true: tt.wanted} {
			var titles []string
			for _, one := range tt.cluster.AboutDirectory(Directory{Path: "/d", Cluster: tt.owner, Member: tt.member, Asked: asked, Machine: host.Facts{FileSystem: "tmpfs"}}) {
				titles = append(titles, one.Level+" "+one.Title)
			}
			if got := strings.Join(titles, ", "); got != want {
				t.Errorf("%s, asked %v: %q", tt.name, asked, got)
			}
		}
	}
}
