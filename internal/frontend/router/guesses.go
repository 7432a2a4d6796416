package router

import (
	"hash/maphash"
	"slices"
	"sync"
)

const (
	guessesMax      = 5 // different unconfirmed passwords per source
	guessSourcesMax = 100_000
)

// guesses keeps caches from confirming guessed passwords. The store limits wrong passwords, but a right one that is
// cached never reaches it, so a client could try any number and wait for a success. Therefore a source, which is a user
// at an address, is not served from caches once it has sent several unconfirmed passwords. The zero value is ready to use.
type guesses struct {
	mu          sync.Mutex
	unconfirmed map[guessSource][]string // password digests
}

// guessSource is a hash, since the name of a user may be as large as a header.
type guessSource uint64

var guessSeed = maphash.MakeSeed()

func sourceOf(user, address string) guessSource {
	return guessSource(maphash.Comparable(guessSeed, [2]string{user, address}))
}

// admit reports whether caches may serve a request, and counts its password unless that is cached.
func (g *guesses) admit(from guessSource, digest string, cached bool) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	sent := g.unconfirmed[from]
	if len(sent) >= guessesMax {
		return false
	}
	if cached || slices.Contains(sent, digest) {
		return true
	}
	if g.unconfirmed == nil || len(g.unconfirmed) >= guessSourcesMax {
		g.unconfirmed = map[guessSource][]string{}
	}
	g.unconfirmed[from] = append(sent, digest)
	return true
}

// confirm records a login that the store has accepted. It removes only one unconfirmed password, so that further
// guesses remain subject to the store's limit.
func (g *guesses) confirm(from guessSource) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if sent := g.unconfirmed[from]; len(sent) > 1 {
		g.unconfirmed[from] = sent[:len(sent)-1]
	} else {
		delete(g.unconfirmed, from)
	}
}
