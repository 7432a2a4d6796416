package queue

import (
	"encoding/base64"
	"testing"
)

func FuzzParseStreak(f *testing.F) {
	f.Add(`{"jobs":[1,2,3],"finished":1,"raised":"2200-01-01T00:00:00Z","pause":9223372036854775807}`)
	f.Add("new")
	f.Fuzz(func(t *testing.T, text string) {
		for _, header := range []string{text, base64.RawURLEncoding.EncodeToString([]byte(text))} {
			s := parseStreak(header)
			s.Extend(4, new(Info))
			if s.Pause < 0 || s.Pause > pauseMax {
				t.Errorf("%q yields a pause of %v", text, s.Pause)
			}
		}
	})
}
