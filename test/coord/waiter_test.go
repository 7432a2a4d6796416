//go:build process

package coord

import "testing"

func TestLock_WaiterThatLosesItsKeyNeverHeld(t *testing.T) {
	s, _ := start(t)
	s.expect("POST locks/a?ttl=600", 200, "")
	waiter := s.start("kvorum lock a --ttl=60 echo never")
	s.until("locks/a", `"waiting":1`)
	s.run("kvorum del --prefix a/")
	waiter.ends(1, "^Error: the lock was not acquired: .* while it was waiting")
}
