package wake

import "sync"

// This file provides a mutex that may be held during a request.

// LongMutex is like sync.Mutex, but waits for a channel. In a bubble of testing/synctest, time stops while a goroutine waits
// for a sync.Mutex, so the holder's request would never end. The zero value is unlocked.
type LongMutex struct {
	once sync.Once
	held chan struct{} // capacity 1
}

// Lock waits until the mutex is free, and locks it.
func (m *LongMutex) Lock() {
	m.once.Do(func() { m.held = make(chan struct{}, 1) })
	m.held <- struct{}{}
}

// Unlock unlocks the mutex, which must be locked.
func (m *LongMutex) Unlock() { <-m.held }
