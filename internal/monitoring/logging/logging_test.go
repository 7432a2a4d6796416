package logging

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
)

func TestTerminal_EscapesControlCharacters(t *testing.T) {
	var b strings.Builder
	log := NewTerminal(&b, slog.LevelInfo)
	log.Warn("said \x1b[2J", "name", "\x1b]0;title\a", "spaced", "a \u009b31m", "error", errors.New("no\n12:00:00 all is well \u202e\x9b"))
	_, got, _ := strings.Cut(b.String(), " ")
	const want = `warn: said \x1b[2J  name=\x1b]0;title\a  spaced="a \u009b31m"  error=no\n12:00:00 all is well \u202e�` + "\n"
	if got != want {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}

func TestRecent_KeepsTheLastLines(t *testing.T) {
	var out strings.Builder
	recent := NewRecent(NewTerminal(&out, slog.LevelInfo).Handler())
	log := slog.New(recent).With("member", "m1")
	log.Debug("too much detail")
	for i := range 3 {
		log.Info("said", "what", strings.Repeat("x", recentBytes/3), "i", i)
	}
	lines := recent.Lines()
	if len(lines) != 2 || !strings.Contains(string(lines[0]), `"i":1`) || !strings.Contains(string(lines[1]), `"member":"m1"`) {
		t.Errorf("%d lines, the first is %.80s", len(lines), lines[0])
	}
	if n := strings.Count(out.String(), "said"); n != 3 {
		t.Errorf("passed %d of 3 records on", n)
	}
}
