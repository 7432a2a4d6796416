package lock

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
)

// Fence names one holder of a lock. Its text is NAME:TOKEN.
type Fence struct {
	Name  string
	Token int64
}

func (f Fence) String() string { return fmt.Sprintf("%s:%d", f.Name, f.Token) }

// ParseFence parses the text of a Fence. The name may contain colons.
func ParseFence(text string) (Fence, error) {
	colon := strings.LastIndexByte(text, ':')
	token, err := strconv.ParseInt(text[colon+1:], 10, 64)
	if colon < 0 || err != nil || token < 1 {
		return Fence{}, errors.New("must be the name of a lock and a fencing token, such as backup:73")
	}
	return Fence{text[:colon], token}, nil
}

// Key returns the key of the holder. A write is fenced if its transaction requires that this key has the token as
// its create revision (LK3). The error is Rejection if the token does not hold the lock.
func (f Fence) Key(ctx context.Context, s kvstore.Store) (string, error) {
	l, err := Get(ctx, s, f.Name)
	if err != nil {
		return "", err
	}
	for _, holder := range l.Holders {
		if holder.Token == f.Token {
			return holder.Key, nil
		}
	}
	return "", f.Rejection()
}

// Rejection returns the error for a write whose comparison is false.
func (f Fence) Rejection() error {
	return kvstore.Errorf(http.StatusPreconditionFailed,
		"nothing was changed, because the token %d does not hold the lock %q", f.Token, f.Name)
}
