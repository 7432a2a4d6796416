package requestid

import "testing"

func FuzzParsePosition(f *testing.F) {
	for _, text := range []string{"", "-", "1-0", "0-5", "ffffffffffffffff-a", "1-2-3", "1ffffffffffffffff-0"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		p := ParsePosition(text)
		if again := ParsePosition(p.String()); again != p {
			t.Errorf("%q is %v, which is %v", text, p, again)
		}
	})
}
