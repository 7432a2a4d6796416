package printer

import (
	"strings"
	"testing"
)

func TestTable_AlignsByTheWidthOnATerminal(t *testing.T) {
	for want, rows := range map[string][][]string{
		`
┌─────┬───────┐
│ KEY │ VALUE │
└─────┴───────┘
`: nil,
		`
┌──────┬───────┐
│ KEY  │ VALUE │
├──────┼───────┤
│ 配置 │     1 │
│    a │       │
└──────┴───────┘
`: {{"配置", " 1 "}, {"a"}},
	} {
		var out strings.Builder
		p := New(&out)
		p.Table([]string{"key", "value"}, rows)
		if err := p.Flush(); err != nil || "\n"+out.String() != want {
			t.Errorf("got %v\n%swant%s", err, &out, want)
		}
	}
}
