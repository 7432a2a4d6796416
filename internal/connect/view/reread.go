package view

import (
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
)

// readAttemptsMax ends the repetitions for a range that takes longer to read than the store keeps its history.
const readAttemptsMax = 10

// Reread calls read, and again if a compaction has overtaken it. read must begin at the newest revision each time.
func Reread(read func() error) (err error) {
	for range readAttemptsMax {
		if err = read(); !kvstore.Is(err, rpctypes.ErrCompacted) {
			break
		}
	}
	return err
}
