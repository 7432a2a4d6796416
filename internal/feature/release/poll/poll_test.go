package poll

import "testing"

func FuzzParseVersion(f *testing.F) {
	for _, text := range []string{"7.2.3.ff.1", "7.2.3.0.99", "0.0.0.0.0", "7.2"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if v, err := parseVersion(text); err == nil && text != "" && v.String() != text {
			t.Errorf("%q is formatted as %q", text, v)
		}
	})
}
