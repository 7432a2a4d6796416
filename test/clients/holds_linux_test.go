//go:build process

package clients

import (
	"net/http"
	"strings"
	"sync/atomic"
	"time"
)

// startBlock acquires a lock, and returns a function that ends its block and requires a kind of result.
func (d driver) startBlock(ttl string) (finish func(kind string)) {
	result := d.send("lock", d.id, ttl, "", "hold")
	d.prints("holding " + d.id)
	return func(kind string) {
		d.t.Helper()
		d.want("ok", "finish", d.id)
		d.ends(kind, result)
	}
}

// awaitStop returns the first result of a check that fails.
func (d driver) awaitStop() string {
	d.t.Helper()
	for began := time.Now(); time.Since(began) < time.Minute; time.Sleep(100 * time.Millisecond) {
		if result := d.send("check", d.id)(); !strings.HasPrefix(result, "ok") {
			return result
		}
	}
	d.t.Fatal("the check still passes after a minute")
	return ""
}

// checkReleased requires that work which continues after its block or job, for example on another thread, must stop.
func checkReleased(d driver) {
	stopped := "lost"
	if d.name == "go" {
		stopped = "invalid" // the context is canceled
	}
	finish := d.startBlock("3600")
	d.want("ok", "check", d.id)
	finish("ok")
	d.want(stopped, "check", d.id)

	d = d.in(d.t)
	d.enqueue("good", 1)
	d.send("work", d.id, "3600", "plain")
	d.prints("ran " + d.id)
	if result := d.awaitStop(); !strings.HasPrefix(result, stopped) {
		d.t.Errorf("the check of a finished job yields %s", result)
	}
}

func checkOutlivedLock(d driver) {
	finish := d.startBlock("40")
	d.admin.Want("DELETE locks/"+d.id+"/"+d.firstOf("holders"), "", 204, "")
	d.awaitStop()
	finish("lost")
}

// checkRelease responds to the attempts of a release with statuses. Only the first attempt can prove that the lock was lost.
func (s scripted) checkRelease(kind string, statuses ...int) {
	var attempts atomic.Int64
	s.serve(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == "DELETE" {
			fail(w, statuses[min(int(attempts.Add(1)), len(statuses))-1])
		} else {
			succeed(w, r, "")
		}
	})
	s.startBlock("3600")(kind)
}

// checkUnrenewedLock ends a block that never calls its check. Only the holder's clock can reveal the loss.
func (s scripted) checkUnrenewedLock() {
	var isHeld atomic.Bool
	s.serve(func(w http.ResponseWriter, r *http.Request) {
		if isRenewal(r) && isHeld.Load() {
			fail(w, http.StatusServiceUnavailable)
		} else {
			succeed(w, r, "")
		}
	})
	finish := s.startBlock("10")
	isHeld.Store(true)
	time.Sleep(7 * time.Second)
	finish("lost")
}

// checkWaitInOutage requires that each retry asks only for the rest of the wait, and that the retries end with it. The server
// counts attempts, of which a busy machine sends fewer.
func (s scripted) checkWaitInOutage() {
	const attemptsMax = 12 // 3 s need 8
	var attempts atomic.Int64
	s.serve(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodDelete { // leaving the line has its own retries
			succeed(w, r, "")
			return
		}
		n := attempts.Add(1)
		if wait, _ := time.ParseDuration(r.FormValue("wait")); n > 2 && wait > 2500*time.Millisecond {
			s.t.Errorf("attempt %d still waits for %v", n, wait)
		}
		switch {
		case n == 1:
			fail(w, http.StatusConflict)
		case n <= attemptsMax:
			fail(w, http.StatusServiceUnavailable)
		default:
			succeed(w, r, "")
		}
	})
	if result := s.send("lock", s.id, "60", "3", "plain")(); strings.HasPrefix(result, "ok") || attempts.Load() > attemptsMax {
		s.t.Errorf("got %s after %d attempts", result, attempts.Load())
	}
}
