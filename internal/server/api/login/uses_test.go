package login

import (
	"bytes"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

func TestSigned_UsesOnOtherMembers(t *testing.T) {
	keys := []state.TokenKey{{ID: 1, Secret: "key"}}
	start := func() *Signed { return newReader(time.Minute, func() []state.TokenKey { return keys }, sameClocks) }
	a, b, login := start(), start(), time.Now()
	at := func(seconds int) time.Time { return login.Add(time.Duration(seconds) * time.Second) }
	text := issueShared(a, Claims{User: "u"}, login)
	read := func(what string, s *Signed, second int, valid bool) {
		t.Helper()
		if _, err := s.Read(text, at(second)); (err == nil) != valid {
			t.Errorf("%s: %v", what, err)
		}
	}
	ask := func(s, other *Signed, second int) {
		t.Helper()
		report := other.Uses(at(second).Add(time.Second)) // the call takes a second
		if bytes.Contains(report, []byte(text)) {
			t.Error("the report contains the token")
		}
		if err := s.AddUses(report, at(second)); err != nil {
			t.Fatal(err)
		}
	}
	read("first use", b, 1, true)
	read("in use", a, 50, true)
	read("in use", a, 100, true)
	read("before the exchange", b, 100, false)
	ask(b, a, 100)

	a = start()
	read("after a restart", a, 105, false)
	ask(a, b, 105)
	c := start()
	ask(c, a, 106)
	read("reported by a member that has only heard of the use", c, 110, true)
	ask(b, c, 111)
	read("a session that had ended here", b, 120, true)

	for second := 121; second <= 180; second++ {
		ask(a, b, second)
		ask(b, a, second)
	}
	read("idle, however often it was reported", a, 181, false)
	read("idle, however often it was reported", b, 181, false)
	if report := a.Uses(at(181)); len(report) > 0 {
		t.Errorf("an expired token is reported: %x", report)
	}

	c = start()
	if err := c.AddUses(b.Uses(at(170)), at(170)); err != nil {
		t.Fatal(err)
	}
	keys = []state.TokenKey{{ID: 2, Secret: "rotated"}}
	read("in use, but its key was dropped", c, 171, false)
}

func FuzzAddUses(f *testing.F) {
	f.Add(make([]byte, useBytes))
	f.Add(bytes.Repeat([]byte{0xff}, 2*useBytes))
	f.Add([]byte{1})
	f.Fuzz(func(t *testing.T, report []byte) {
		s, now := newReader(time.Minute, nil, sameClocks), time.Now()
		if err := s.AddUses(report, now); (err == nil) != (len(report)%useBytes == 0) {
			t.Fatalf("%d bytes: %v", len(report), err)
		}
		if left := s.Uses(now.Add(time.Minute + 1)); len(left) > 0 {
			t.Errorf("uses outlast the TTL: %x", left)
		}
	})
}
