package auth

import (
	"fmt"
	"math/rand/v2"
	"testing"
)

// BenchmarkAllowKey looks up random keys in the rights of a user with a thousand
// permissions.
func BenchmarkAllowKey(b *testing.B) {
	set, keys := thousand(b)
	i := 0
	b.ReportAllocs()
	for b.Loop() {
		if !set.Rights("user").AllowKey(Read, keys[i&(len(keys)-1)]) {
			b.Fatal("refused")
		}
		i++
	}
}

// thousand returns a user with a thousand permissions, and keys that it may read.
func thousand(b *testing.B) (*Set, [][]byte) {
	c := empty.Begin()
	if f := c.AddRole(Role{Name: "role"}); f != nil {
		b.Fatal(f)
	}
	key := func(n int) string { return fmt.Sprintf("/registry/%014d", n) }
	for i := range 1000 {
		if f := c.Grant("role", Permission{Range: Range{key(100 * i), key(100*i + 99)}, Right: ReadWrite}); f != nil {
			b.Fatal(f)
		}
	}
	if f := c.AddUser(User{Name: "user", Roles: []string{"role"}}); f != nil {
		b.Fatal(f)
	}
	keys := make([][]byte, 1<<12)
	for i := range keys {
		keys[i] = []byte(key(rand.IntN(1000)*100 + rand.IntN(99)))
	}
	return c.set, keys
}
