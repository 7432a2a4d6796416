package login

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/crypto/bcrypt"
	"golang.org/x/sync/singleflight"

	"github.com/kvorum/kvorum/internal/protocol/fault"
)

// This file hashes and verifies passwords. To verify one with bcrypt takes
// about a tenth of a second of a processor, which must neither slow down other
// requests nor serve to guess passwords:
//
//   - few verifications run at a time, and equal ones share a result;
//   - a password that was verified is remembered for a while, as a keyed hash;
//   - a wrong password, an unknown user and a user without a password take the same
//     time and have the same response;
//   - after some failures, attempts for a user from one address are spaced out, even those with a remembered
//     password, whose quick success would confirm a guess;
//   - repeating a wrong password guesses nothing, so it counts once.

const (
	rememberedMax = 100_000 // maximum number of cached passwords
	rememberedFor = time.Hour
	waitingMax    = 1000 // maximum number of verifications that wait for a processor

	freeFailures  = 5 // failures allowed before attempts are spaced out
	firstInterval = 100 * time.Millisecond
	lastInterval  = 5 * time.Second
	waitMax       = 10 * time.Second // an attempt that would wait longer is refused
	forgetAfter   = 10 * time.Minute // failures are forgotten this long after the last one
	attemptsMax   = 10_000
	sourcesMax    = 100_000
)

// Passwords hashes and verifies passwords for one member. All methods may be called from any goroutine.
type Passwords struct {
	cost    int
	secret  [32]byte // random HMAC key for digests, which never leaves this process
	dummy   func() []byte
	running chan struct{}
	waiting atomic.Int64
	same    singleflight.Group

	mu struct {
		sync.Mutex
		remembered map[digest]time.Time // verified passwords, and when each entry expires
		failures   map[source]failures
		attempts   map[attemptKey]*attempt // attempts that are pending or had a wrong password
	}
}

type digest [sha256.Size]byte

// source is what attempts are counted by. If it were the user alone, any client could
// lock a user out.
type source struct {
	user    digest // hashed, because a name may be as large as a request
	address string
}

type attemptKey struct {
	password digest
	address  string
}

// An attempt is the verification of one password for all clients at one address.
type attempt struct {
	began time.Time
	done  chan struct{} // closed once err is set
	err   error
}

type failures struct {
	count int // includes pending attempts
	last  time.Time
	next  time.Time // earliest time at which another attempt is verified
}

// NewPasswords returns Passwords that hash with a cost of bcrypt. Costs that bcrypt does not
// support become its default.
func NewPasswords(cost int) *Passwords {
	if cost < bcrypt.MinCost || cost > bcrypt.MaxCost {
		cost = bcrypt.DefaultCost
	}
	p := &Passwords{cost: cost, running: make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/4))}
	rand.Read(p.secret[:])
	p.dummy = sync.OnceValue(func() []byte {
		hash, err := bcrypt.GenerateFromPassword(p.secret[:16], cost)
		if err != nil {
			panic("password: " + err.Error()) // cost and length are valid
		}
		return hash
	})
	p.mu.remembered = map[digest]time.Time{}
	p.mu.failures = map[source]failures{}
	p.mu.attempts = map[attemptKey]*attempt{}
	return p
}

// Hash returns the hash of a new password. Its errors are those that clients see.
func (p *Passwords) Hash(ctx context.Context, password string) (string, error) {
	done, err := p.start(ctx)
	if err != nil {
		return "", err
	}
	defer done()
	hash, err := bcrypt.GenerateFromPassword([]byte(password), p.cost)
	if errors.Is(err, bcrypt.ErrPasswordTooLong) {
		err = fault.PasswordTooLong
	}
	return string(hash), err
}

// Verify returns nil if the password of a user is right, given the hash that is
// stored for it. The hash is empty if the user does not exist or has no password.
func (p *Passwords) Verify(ctx context.Context, user, address, hash, password string) error {
	key := attemptKey{p.digest(user, hash, password), address}
	a, err := p.admit(key, source{sha256.Sum256([]byte(user)), address}, hash, password)
	if a == nil {
		return err
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-a.done:
		return a.err
	}
}

// admit returns the attempt to wait for, or else the result. An attempt counts as a failure from its start, so that
// concurrent and canceled guesses are limited too.
func (p *Passwords) admit(key attemptKey, from source, hash, password string) (*attempt, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if a := p.mu.attempts[key]; a != nil {
		return a, nil
	}
	now, f := time.Now(), p.mu.failures[from]
	wait := max(0, f.next.Sub(now))
	remembered := now.Before(p.mu.remembered[key.password])
	switch {
	case wait > waitMax:
		return nil, fault.TooManyRequests
	case remembered && wait == 0:
		return nil, nil
	case !remembered:
		trim(p.mu.failures, sourcesMax, func(f failures) bool { return now.Sub(f.last) > forgetAfter })
		p.mu.failures[from] = f.add(now.Add(wait))
	}

	a := &attempt{began: now, done: make(chan struct{})}
	trim(p.mu.attempts, attemptsMax, func(a *attempt) bool { return now.Sub(a.began) > forgetAfter })
	p.mu.attempts[key] = a
	time.AfterFunc(wait, func() { // clients share the attempt, so it does not end with one of them
		defer close(a.done)
		if !remembered {
			_, a.err, _ = p.same.Do(string(key.password[:]), func() (any, error) {
				return nil, p.compare(context.Background(), hash, password)
			})
		}
		if !errors.Is(a.err, fault.AuthFailed) {
			p.finish(key, from, a.err == nil && !remembered)
		}
	})
	return a, nil
}

// add counts an attempt that is verified at the given time.
func (f failures) add(at time.Time) failures {
	if at.Sub(f.last) > forgetAfter {
		f.count = 0
	}
	if f.count >= freeFailures {
		f.next = at.Add(min(firstInterval<<min(f.count-freeFailures, 10), lastInterval))
	}
	f.count++
	f.last = at
	return f
}

// finish forgets an attempt that was not wrong. Only a newly verified password resets the failures: otherwise each
// login of a busy client would permit more guesses from its address.
func (p *Passwords) finish(key attemptKey, from source, verified bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.mu.attempts, key)
	if verified {
		now := time.Now()
		trim(p.mu.remembered, rememberedMax, now.After)
		p.mu.remembered[key.password] = now.Add(rememberedFor)
		delete(p.mu.failures, from)
	}
}

func (p *Passwords) compare(ctx context.Context, hash, password string) error {
	done, err := p.start(ctx)
	if err != nil {
		return err
	}
	defer done()
	stored := []byte(hash)
	if hash == "" {
		stored = p.dummy()
	}
	if err := bcrypt.CompareHashAndPassword(stored, []byte(password)); err != nil || hash == "" {
		return fault.AuthFailed
	}
	return nil
}

// start waits until a hash may be computed.
func (p *Passwords) start(ctx context.Context) (done func(), err error) {
	if p.waiting.Add(1) > waitingMax {
		p.waiting.Add(-1)
		return nil, fault.TooManyRequests
	}
	defer p.waiting.Add(-1)
	select {
	case p.running <- struct{}{}:
		return func() { <-p.running }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (p *Passwords) digest(user, hash, password string) (d digest) {
	mac := hmac.New(sha256.New, p.secret[:])
	for _, part := range []string{user, hash, password} {
		mac.Write(binary.BigEndian.AppendUint64(nil, uint64(len(part))))
		mac.Write([]byte(part))
	}
	mac.Sum(d[:0])
	return d
}

// trim makes room in a map that is full: it removes what is old, and then any elements until a tenth is free, so that
// the scan is rare.
func trim[K comparable, V any](m map[K]V, most int, old func(V) bool) {
	if len(m) < most {
		return
	}
	for k, v := range m {
		if old(v) {
			delete(m, k)
		}
	}
	for k := range m {
		if len(m) < most-most/10 {
			return
		}
		delete(m, k)
	}
}
