package login

import (
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

func TestSigned_PublicKeys(t *testing.T) {
	var keys []state.TokenKey
	commits := true
	member := func() *Signed {
		return NewSigned(time.Minute, func() []state.TokenKey { return keys }, func(public []byte, _ time.Time) {
			if commits {
				keys = append(keys, state.TokenKey{ID: state.PublicKeyID(public), Secret: string(public), Public: true})
			}
		}, sameClocks)
	}
	issue := func(s *Signed) string {
		text, err := s.Issue(Claims{User: "root"}, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		return text
	}
	want := func(what string, s *Signed, text string, valid bool) {
		t.Helper()
		if _, err := s.Read(text, time.Now()); (err == nil) != valid {
			t.Errorf("%s: %v", what, err)
		}
	}
	one, other := member(), member()
	first := issue(one)
	want("on another member", other, first, true)
	for i := range first {
		want("changed", other, first[:i]+string(first[i]^1)+first[i+1:], false)
		want("truncated", other, first[:i], false)
	}
	want("signed with what the log contains", other, issueShared(member(), Claims{User: "root"}, time.Now()), false)

	keys[0].Retired = true
	second := issue(one)
	want("of a retired key", other, first, true)
	keys = keys[1:]
	want("of a dropped key", one, first, false)
	want("issued after the retirement", other, second, true)

	commits = false
	local := issue(other)
	want("unpublished, on its member", other, local, true)
	want("unpublished, elsewhere", one, local, false)
	commits = true
	issue(other)
	want("published by the next login", one, local, true)
}
