//go:build process

package world

import (
	"context"
	"fmt"
	"os"
	"time"
)

// foreignName is a retired member, whose address clients may still list.
const foreignName = "retired"

// runForeignCluster lets the retired member bootstrap a new cluster, which must receive no write. With the target
// "outage", it is for a while the only one that responds. A read that it serves breaks G1.
func runForeignCluster(w *world, target string, length time.Duration) {
	m := w.machines[foreignName]
	if m.isRunning() {
		return
	}
	p := m.start()
	m.processes.Store(p, true) // at once, since another step may begin at the same moment
	w.running.Go(func() { _ = p.run(w.runMember) })
	defer func() {
		p.signal(nil)
		<-p.exited
		must(os.RemoveAll(m.dataDir()))
	}()
	w.await(progress, recoveryTime, func() error { return w.checkUnwritten(m) })
	if target == "outage" {
		end := w.disturb(outage)
		killAll(w, "", length)
		end()
	} else {
		time.Sleep(length)
	}
	w.awaitRecovery()
	w.broken(linearizableKeys, w.checkUnwritten(m))
	w.tally.add(succeeded+"foreign-cluster", 1)
}

func (w *world) checkUnwritten(m *machine) error {
	return w.machines[observerName].start().run(func(p *process) error {
		ctx, cancel := context.WithTimeout(p.ctx, requestTimeout)
		defer cancel()
		var list struct {
			Header struct{ Revision string }
			Leases []any
		}
		err := p.newHTTPClient(m, "").callJSON(ctx, "POST /v3/lease/leases", "{}", &list)
		if err == nil && (list.Header.Revision != "1" || len(list.Leases) > 0) {
			return fmt.Errorf("the foreign cluster has revision %s and %d leases", list.Header.Revision, len(list.Leases))
		}
		return err
	})
}
