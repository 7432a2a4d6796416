package auth

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/table"
	"github.com/kvorum/kvorum/internal/testenv"
)

// A range is covered if each key in it is, also those between the keys that a test
// can list. So ranges have ends of one letter, and keys one or two.
func TestCover_ContainsWhatEachKeyAllows(t *testing.T) {
	seed := testenv.Seed(t)
	r := rand.New(rand.NewPCG(seed, 0))
	letter := func() string { return string(rune('a' + r.IntN(6))) }
	random := func() Range {
		switch from := letter(); r.IntN(4) {
		case 0:
			return Key(from)
		case 1:
			return Range{From: from}
		case 2:
			return Range{from + "\x00", string(rune(from[0] + 1 + byte(r.IntN(3))))}
		default:
			return Range{from, string(rune(from[0] + 1 + byte(r.IntN(3))))}
		}
	}
	var keys []string
	for c := 'a'; c < 'k'; c++ {
		keys = append(keys, string(c), string(c)+"\x00", string(c)+"m")
	}
	// Repeating each letter keeps the order, but texts differ only after more than eight bytes.
	longer := func(text string, times int) string {
		var b strings.Builder
		for _, c := range []byte(text) {
			b.WriteString(strings.Repeat(string(rune(c)), times))
		}
		return b.String()
	}
	in := func(of Range, key string) bool { return key >= of.From && (of.To == "" || key < of.To) }
	for round := range 20_000 {
		times := 1 + round%2*8
		next := func() Range {
			of := random()
			return Range{longer(of.From, times), longer(of.To, times)}
		}
		var granted []Range
		for range r.IntN(6) {
			granted = append(granted, next())
		}
		cover := newCover(slices.Clone(granted))
		asked := next()
		want := true
		for _, key := range keys {
			key = longer(key, times)
			covered := slices.ContainsFunc(granted, func(of Range) bool { return in(of, key) })
			if in(asked, key) && !covered {
				want = false
			}
			if got := cover.containsKey([]byte(key)); got != covered {
				t.Fatalf("seed %d: %q is in %q: %v", seed, key, granted, got)
			}
		}
		if asked.To == "" && !slices.ContainsFunc(granted, func(of Range) bool { return of.To == "" }) {
			want = false
		}
		if got := cover.contains(asked); got != want {
			t.Fatalf("seed %d: %q covers %q: %v, want %v", seed, granted, asked, got, want)
		}
	}
}

func TestRangeOf(t *testing.T) {
	for _, tt := range []struct {
		key, end string
		want     Range
		valid    bool // for a permission
	}{
		{"a", "", Range{"a", "a\x00"}, true},
		{"a", "b", Range{"a", "b"}, true},
		{"a", "\x00", Range{"a", ""}, true},
		{"\x00", "\x00", Range{"\x00", ""}, true},
		{"b", "a", Range{"b", "b\x00"}, false},
		{"b", "b", Range{"b", "b\x00"}, false},
		{"", "b", Range{"", "b"}, false},
	} {
		if got := RangeOf([]byte(tt.key), []byte(tt.end)); got != tt.want {
			t.Errorf("RangeOf(%q, %q) = %q, want %q", tt.key, tt.end, got, tt.want)
		}
		got, ok := PermissionRange([]byte(tt.key), []byte(tt.end))
		if ok != tt.valid {
			t.Errorf("PermissionRange(%q, %q): %v", tt.key, tt.end, ok)
		}
		if key, end := got.Bounds(); ok && (string(key) != tt.key || string(end) != tt.end) {
			t.Errorf("bounds of (%q, %q) are (%q, %q)", tt.key, tt.end, key, end)
		}
	}
}

// changes applies changes to a set that is stored in a table.
type changes struct {
	t     *testing.T
	table *table.Memory
	set   *Set
}

func (c *changes) do(change func(*Change) *fault.Fault) *fault.Fault {
	c.t.Helper()
	next := c.set.Begin()
	if f := change(next); f != nil {
		return f
	}
	batch := c.table.Batch()
	defer batch.Close()
	c.set = next.Done(batch)
	if err := batch.Commit(); err != nil {
		c.t.Fatal(err)
	}
	return nil
}

func (c *changes) must(change func(*Change) *fault.Fault) {
	c.t.Helper()
	if f := c.do(change); f != nil {
		c.t.Fatal(f)
	}
}

func TestSet_IsStored(t *testing.T) {
	seed := testenv.Seed(t)
	r := rand.New(rand.NewPCG(seed, 0))
	c := &changes{t: t, table: table.NewMemory()}
	name := func() string { return []string{"root", "a", "b", "c"}[r.IntN(4)] }
	of := func() Range { return Range{string(rune('a' + r.IntN(3))), []string{"", "k", "l"}[r.IntN(3)]} }
	for i := range 3000 {
		before, revision := c.set, c.set.Revision()
		f := c.do(func(c *Change) *fault.Fault {
			switch r.IntN(12) {
			case 0, 1:
				return c.AddUser(User{Name: name(), PasswordHash: fmt.Sprint("hash", i), NoPassword: r.IntN(5) == 0})
			case 2, 3:
				return c.AddRole(Role{Name: name(), Guest: r.IntN(5) == 0})
			case 4, 5:
				return c.GrantRole(name(), name())
			case 6, 7:
				p := Permission{Range: of(), Right: Right(1 + r.IntN(3))}
				if r.IntN(3) == 0 {
					p.Range, p.WithEnd = Key(p.Range.From), r.IntN(2) == 0
				}
				return c.Grant(name(), p)
			case 8:
				return []func(string) *fault.Fault{c.DeleteUser, c.DeleteRole}[r.IntN(2)](name())
			case 9:
				return c.ChangePassword(name(), fmt.Sprint("hash", i))
			case 10:
				return []func(string, string) *fault.Fault{c.RevokeRole, func(role, _ string) *fault.Fault { return c.Revoke(role, of()) }}[r.IntN(2)](name(), name())
			default:
				if r.IntN(4) == 0 {
					c.AddTokenKey(strings.Repeat("k", 32), int64(i))
				} else if r.IntN(3) == 0 {
					c.Disable()
				} else {
					return c.Enable()
				}
				return nil
			}
		})
		if f != nil && c.set != before {
			t.Fatalf("seed %d: refused with %v, but changed", seed, f)
		}
		if now := c.set.Revision(); now != revision && now != revision+1 {
			t.Fatalf("seed %d: revision %d follows %d", seed, now, revision)
		}
		if root, _ := c.set.User(Root); c.set.Enabled() && !slices.Contains(root.Roles, Root) {
			t.Fatalf("seed %d: enabled, but root has the roles %q (U2)", seed, root.Roles)
		}
	}
	loaded, err := Load(c.table)
	if err != nil {
		t.Fatal(err)
	}
	facts := func(s *Set) []any {
		return []any{s.Enabled(), s.Revision(), s.disabled, s.TokenKeys(), s.Users(), s.Roles()}
	}
	if got, want := fmt.Sprintf("%+v", facts(loaded)), fmt.Sprintf("%+v", facts(c.set)); got != want {
		t.Errorf("seed %d: loaded\n%s\nwant\n%s", seed, got, want)
	}
}

// valid reports whether a credential of user a that was issued at a revision is valid.
func valid(s *Set, issued Revision) bool {
	r := s.Rights("a")
	return r != nil && issued >= r.Since
}

func TestCredentials_EndWithPasswordUserAndDisabling(t *testing.T) {
	c := &changes{t: t, table: table.NewMemory()}
	add := func(name string) func(*Change) *fault.Fault {
		return func(c *Change) *fault.Fault { return c.AddUser(User{Name: name}) }
	}
	c.must(add(Root))
	c.must(func(c *Change) *fault.Fault { return c.GrantRole(Root, Root) })
	c.must((*Change).Enable)
	for what, change := range map[string]func(*Change) *fault.Fault{
		"the password": func(c *Change) *fault.Fault { return c.ChangePassword("a", "new") },
		"the user":     func(c *Change) *fault.Fault { return c.DeleteUser("a") },
		"the switch":   func(c *Change) *fault.Fault { c.Disable(); return nil },
	} {
		c.must(add("a"))
		issued := c.set.Revision()
		c.must(add("other"))
		if !valid(c.set, issued) {
			t.Errorf("the creation of another user has ended a credential")
		}
		c.must(change)
		if valid(c.set, issued) {
			t.Errorf("a credential from before %s changed is valid", what)
		}
		if c.do(add("a")) == nil && valid(c.set, issued) {
			t.Errorf("a credential of a deleted user is valid for one of the same name")
		}
		c.must(func(c *Change) *fault.Fault { return c.DeleteUser("other") })
		c.must(func(c *Change) *fault.Fault { return c.DeleteUser("a") })
	}
}

func TestRights_OfAllRolesTogether(t *testing.T) {
	c := &changes{t: t, table: table.NewMemory()}
	c.must(func(c *Change) *fault.Fault {
		for _, f := range []*fault.Fault{
			c.AddUser(User{Name: "u"}), c.AddRole(Role{Name: "one"}), c.AddRole(Role{Name: "two"}),
			c.GrantRole("u", "one"), c.GrantRole("u", "two"),
			c.Grant("one", Permission{Range: Range{"a", "c"}, Right: ReadWrite}), c.Grant("two", Permission{Range: Range{"c", "e"}, Right: Read}),
		} {
			if f != nil {
				return f
			}
		}
		return nil
	})
	rights := c.set.Rights("u")
	if !rights.Allow(Read, Range{"a", "e"}) || rights.Allow(Write, Range{"a", "e"}) || rights.Allow(ReadWrite, Range{"b", "d"}) || !rights.Allow(ReadWrite, Range{"a", "c"}) {
		t.Error("roles do not add up")
	}
	c.must(func(c *Change) *fault.Fault { return c.Grant("one", Permission{Range: Range{"a", "c"}, Right: Read}) })
	if c.set.Rights("u").AllowKey(Write, []byte("b")) {
		t.Error("a permission that was replaced still counts")
	}
	if c.set.Rights("nobody").Allow(Read, Key("a")) || c.set.GuestRights().Allow(Read, Key("a")) {
		t.Error("a user that does not exist has rights")
	}
}
