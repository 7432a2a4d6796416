package login

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/crypto/bcrypt"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

func newPasswords(t *testing.T) (p *Passwords, hash string) {
	t.Helper()
	p = NewPasswords(bcrypt.MinCost)
	hash, err := p.Hash(t.Context(), "secret")
	if err != nil {
		t.Fatal(err)
	}
	return p, hash
}

func TestVerify(t *testing.T) {
	p, hash := newPasswords(t)
	for _, tt := range []struct {
		name, hash, password string
		want                 error
	}{
		{"the right one", hash, "secret", nil},
		{"the right one again", hash, "secret", nil},
		{"a wrong one", hash, "Secret", fault.AuthFailed},
		{"an unknown user", "", "secret", fault.AuthFailed},
		{"an unknown user with the dummy's password", "", string(p.secret[:16]), fault.AuthFailed},
		{"an empty one", hash, "", fault.AuthFailed},
	} {
		if err := p.Verify(t.Context(), "u", "addr", tt.hash, tt.password); !errors.Is(err, tt.want) {
			t.Errorf("%s: %v, want %v", tt.name, err, tt.want)
		}
	}
	if _, err := p.Hash(t.Context(), strings.Repeat("x", 73)); !errors.Is(err, fault.PasswordTooLong) {
		t.Errorf("73 bytes: %v", err)
	}
}

// A password is remembered together with the hash that it matched, so that a changed
// password ends that.
func TestVerify_RemembersOnlyForTheSameHash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, hash := newPasswords(t)
		_, other := newPasswords(t)
		expect(t, p, "addr", hash, "secret", nil)
		p.waiting.Store(waitingMax) // only remembered passwords can succeed
		expect(t, p, "addr", hash, "secret", nil)
		expect(t, p, "addr", other, "secret", fault.TooManyRequests)
		time.Sleep(rememberedFor + time.Minute)
		expect(t, p, "addr", hash, "secret", fault.TooManyRequests)
	})
}

func expect(t *testing.T, p *Passwords, address, hash, password string, want error) {
	t.Helper()
	if err := p.Verify(t.Context(), "u", address, hash, password); !errors.Is(err, want) {
		t.Fatalf("%q from %s: %v, want %v", password, address, err, want)
	}
}

func TestVerify_SpacesOutAttemptsAfterFailures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, hash := newPasswords(t)
		began := time.Now()
		for i := range 30 {
			expect(t, p, "shared", hash, "secret", nil) // does not reset the failures
			expect(t, p, "shared", hash, fmt.Sprint("guess", i), fault.AuthFailed)
		}
		if took := time.Since(began); took < 18*lastInterval {
			t.Errorf("30 guesses took %v", took)
		}
	})
}

func TestVerify_LimitsGuessesAtARememberedPassword(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, hash := newPasswords(t)
		expect(t, p, "elsewhere", hash, "secret", nil)
		canceled, cancel := context.WithCancel(t.Context())
		cancel()
		for i := range 30 {
			_ = p.Verify(canceled, "u", "guesser", hash, fmt.Sprint("guess", i))
		}
		expect(t, p, "guesser", hash, "another guess", fault.TooManyRequests)
		expect(t, p, "guesser", hash, "secret", fault.TooManyRequests)
		expect(t, p, "elsewhere", hash, "secret", nil)
		time.Sleep(waitMax)
		expect(t, p, "guesser", hash, "secret", nil)
	})
}

func TestVerify_AnOutdatedPasswordDelaysNoLogin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, hash := newPasswords(t)
		began := time.Now()
		for range 100 {
			expect(t, p, "proxy", hash, "outdated", fault.AuthFailed)
		}
		expect(t, p, "proxy", hash, "secret", nil)
		if took := time.Since(began); took > 0 {
			t.Errorf("the logins waited for %v", took)
		}
	})
}

func TestVerify_EqualAttemptsShareAResult(t *testing.T) {
	p, hash := newPasswords(t)
	for range cap(p.running) {
		p.running <- struct{}{} // nothing is computed yet
	}
	var all sync.WaitGroup
	for range 100 {
		all.Go(func() {
			if err := p.Verify(t.Context(), "u", "addr", hash, "secret"); err != nil {
				t.Error(err)
			}
		})
	}
	wait.For(t, "a verification", func() bool { return p.waiting.Load() > 0 })
	if n := p.waiting.Load(); n != 1 {
		t.Errorf("%d verifications of one password", n)
	}
	for range cap(p.running) {
		<-p.running
	}
	all.Wait()
}
