package queues

import (
	"io"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/kvorum/kvorum/internal/system/textfile"
	_ "github.com/kvorum/kvorum/internal/testenv"
)

func FuzzLineReader(f *testing.F) {
	f.Add("\uFEFFa\r\n\n b\n\r")
	f.Add(strings.Repeat("x\n", 1001))
	f.Add("a\n\uFEFFb\r\r\n")
	f.Add("\xff\xfea\x00\n\x00")
	f.Fuzz(func(t *testing.T, input string) {
		var want []string
		for text := range strings.SplitSeq(string(textfile.Decode([]byte(input))), "\n") {
			if text = strings.TrimPrefix(strings.TrimRight(text, "\r"), "\uFEFF"); text != "" {
				want = append(want, text)
			}
		}
		for _, source := range []io.Reader{strings.NewReader(input), iotest.OneByteReader(strings.NewReader(input))} {
			var got []string
			var err error
			for r := newLineReader(source); err == nil; {
				var lines []line
				lines, err = r.next()
				for _, l := range lines {
					got = append(got, string(l.text))
				}
			}
			if err == io.EOF && !slices.Equal(got, want) {
				t.Errorf("%q has the lines %q, want %q", input, got, want)
			}
		}
	})
}
