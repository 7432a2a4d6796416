package failover

import (
	"regexp"
	"slices"
	"sync"

	"google.golang.org/grpc/status"
)

// This file decides which errors of a retry loop are worth logging, and names their remedies.
//
// Logging only the first would hide why an outage lasts: a member shuts down, and returns with a certificate that the
// client rejects. Logging each change of the text would flood the log, because attempts alternate between members, and
// errors contain ports and times. So each cause is logged once in an outage.

// causesMax limits the memory of an outage. Beyond it, the oldest cause is forgotten.
const causesMax = 32

// numbers matches the words in which errors with the same cause differ.
var numbers = regexp.MustCompile(`[\w.]*\d[\w.]*`)

// OutageCauses are the causes of the current outage. The zero value has none. It is safe for concurrent use.
type OutageCauses struct {
	mu   sync.Mutex
	seen []string
}

// Add records a failed attempt, and reports whether its cause is new in this outage.
func (c *OutageCauses) Add(err error) bool {
	cause := numbers.ReplaceAllString(status.Convert(err).Message(), "")
	c.mu.Lock()
	defer c.mu.Unlock()
	if slices.Contains(c.seen, cause) {
		return false
	}
	if c.seen = append(c.seen, cause); len(c.seen) > causesMax {
		c.seen = c.seen[1:]
	}
	return true
}

// End records a successful attempt, and reports whether that ends an outage.
func (c *OutageCauses) End() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	ended := c.seen != nil
	c.seen = nil
	return ended
}
