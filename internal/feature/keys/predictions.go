package keys

import (
	"context"
	"crypto/sha256"
	"fmt"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/connect/permission"
	"github.com/kvorum/kvorum/internal/feature/route"
)

const (
	predictionLife = 30 * time.Second
	predictionsMax = 20_000
)

// predictions keeps the results of a permission.Predictor from one poll to the next. The machines that share credentials and a
// folder share them too. It keeps no Predictor, because that would keep the caller's password.
type predictions struct {
	mu    sync.Mutex
	known map[[sha256.Size]byte]prediction // by a digest of the caller, the folder and the prefix
}

type prediction struct {
	mayRead bool
	made    time.Time
}

// mayRead returns permission.Predictor.MayRead for the caller of a request, which must read a folder anyway.
func (ps *predictions) mayRead(r *route.Request, folder string) func(ctx context.Context, prefix string) bool {
	return func(ctx context.Context, prefix string) bool {
		key := sha256.Sum256(fmt.Appendf(nil, "%q %q %q", r.Caller, folder, prefix))
		ps.mu.Lock()
		p := ps.known[key]
		ps.mu.Unlock()
		if time.Since(p.made) < predictionLife {
			return p.mayRead
		}

		user := func(context.Context) string { return r.Identity.User() }
		p = prediction{permission.NewPredictor(pb.NewAuthClient(r.Store.Conn), user, storeTimeout, folder).MayRead(ctx, prefix), time.Now()}
		if ctx.Err() != nil { // the inquiry was cut short
			return p.mayRead
		}
		ps.mu.Lock()
		defer ps.mu.Unlock()
		if ps.known == nil || len(ps.known) >= predictionsMax {
			ps.known = map[[sha256.Size]byte]prediction{}
		}
		ps.known[key] = p
		return p.mayRead
	}
}
