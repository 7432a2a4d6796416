package services

import (
	"fmt"
	"slices"
	"sync"

	"github.com/kvorum/kvorum/internal/client/coord"
)

// responses shares encoded lists between requests. One change wakes all watchers of a service; without it, each
// would build and hold its own copy of the same response. It is emptied every few seconds, and works when zero.
type responses struct {
	mu    sync.Mutex
	byKey map[string]*response
	bytes int // encoded since it was emptied
}

type response struct {
	listing // that it shows

	once    sync.Once
	encoded coord.Response
}

const responsesBytesMax = 32 << 20

// get returns the response for a listing. The caller has checked that its client may read all of the listing.
// variant must contain everything else that build depends on. build returns a Response or a value for JSON.
func (c *responses) get(l listing, build func() any, variant ...any) coord.Response {
	key := fmt.Appendf(nil, "%#v", variant)
	for _, s := range l.services { // callers with other permissions do not displace each other's responses
		key = append(append(key, ' '), s.Name...)
	}
	c.mu.Lock()
	r := c.byKey[string(key)]
	if r == nil || r.revision != l.revision || r.Freshness != l.Freshness || !slices.Equal(r.services, l.services) {
		if c.byKey == nil || c.bytes > responsesBytesMax {
			c.byKey, c.bytes = map[string]*response{}, 0
		}
		r = &response{listing: l}
		if l.shared {
			c.byKey[string(key)] = r
		}
	}
	c.mu.Unlock()

	r.once.Do(func() {
		switch value := build().(type) {
		case coord.Response:
			r.encoded = value
		default:
			r.encoded = coord.Response{Body: append(encode(value), '\n'), ContentType: "application/json"}
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		c.bytes += len(key) + len(r.encoded.Body)
	})
	return r.encoded
}

func (c *responses) clear() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.byKey = nil
}
