package client

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/connect/permission"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/subscriber"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// FollowOptions configures [Follow]. A nil pointer selects the defaults.
type FollowOptions[T any] struct {
	// Defaults has the values of the fields for which the folder has no key.
	Defaults T

	// Apply, if not nil, receives each value before Get returns it, one at a time. An error rejects the value.
	Apply func(T) error

	// ApplyContext is an alternative to Apply for a function that may block. Its context ends after ApplyTimeout, by
	// default one minute, 30 seconds after its candidate is withdrawn, or with Close. While a call of either function
	// exceeds ApplyTimeout, the machine is reported as failed. Later values still wait for that call.
	ApplyContext func(context.Context, T) error
	ApplyTimeout time.Duration

	// CacheFile, if not empty, is a file that keeps the last accepted keys, other than the candidate of a rollout. Only
	// its owner may read it. Follow starts with it if the cluster has delivered no acceptable keys within two seconds,
	// or rejects the password.
	CacheFile string

	// Machine, if not empty, is the name under which the program reports what it has applied or rejected, and takes part
	// in staged rollouts. A stage can also select it by its Tags. Each process of a program needs its own name, and should
	// call Close before it exits: a rollout takes any other end for a crash, and also a panic that calls Close.
	Machine string
	Tags    []string

	// Health, if not nil, is called after each change, and repeatedly while the value is the candidate of a rollout. An
	// error reports the machine as broken, which rolls a candidate back. The first call may precede the return of Follow,
	// so take the value from Apply.
	//
	// Its context ends when the candidate is withdrawn, and after HealthTimeout. Without a timeout, it ends if the call
	// has run for ten seconds and a newer value is waiting. A call that has not returned one second later is abandoned,
	// and Apply may then be called while it is still running.
	Health        func(context.Context) error
	HealthTimeout time.Duration
}

// Folder is the current value of a folder of keys. It is safe for concurrent use.
type Folder[T any] struct {
	// Immutable.
	prefix  string
	options FollowOptions[T]
	cache   cache
	decoder *decoder[T]
	started chan error // capacity 1: the first result of the cluster
	stop    func()

	applying  chan struct{} // capacity 1: a lock that is held while value is replaced
	abandoned bool          // Follow has failed; guarded by applying
	value     atomic.Pointer[T]
	kept      release.Content // of the value or the cache; owned by run
	warned    atomic.Value    // the text of the last warning
	panicked  panicFlag
}

// cacheDelay is how long Follow waits for the cluster before it uses the cache.
const cacheDelay = 2 * time.Second

// Follow decodes the keys below a prefix, which must end with a slash, into a struct or map. It keeps the value current
// until the folder or the client is closed; ctx limits only the wait for the first one. A value never contains half of a
// transaction. If later keys cannot be decoded or are rejected, the previous value stays. It also stays if the folder is
// empty because the store was replaced, as after the loss of a disk, until the folder has keys again. The value of a release
// stays until the new store has a release of the folder, or most of its keys.
//
// Each part of a key's name selects a field, a map entry, or an element of a slice (0, 1, 2 and so on): db/max_conns sets
// DB.MaxConns. Case, hyphens and underscores do not matter, and keys without a field are logged. The tag kvorum:"NAME"
// gives a field an exact name, and kvorum:"-" omits it. A value can be a string, []byte, bool, number, [time.Duration] or
// [encoding.TextUnmarshaler], or a pointer to one. docs/reference/file-formats.md says how the values and names of a file are read.
func Follow[T any](ctx context.Context, c *Client, prefix string, o *FollowOptions[T]) (_ *Folder[T], err error) {
	if !strings.HasSuffix(prefix, "/") {
		return nil, failed(ctx, "follow", prefix, errors.New("the prefix must end with a slash"))
	}
	o = cmp.Or(o, new(FollowOptions[T]))
	if o.HealthTimeout < 0 || o.ApplyTimeout < 0 {
		return nil, failed(ctx, "follow", prefix, errors.New("HealthTimeout and ApplyTimeout must not be negative"))
	}
	if o.Apply != nil && o.ApplyContext != nil {
		return nil, failed(ctx, "follow", prefix, errors.New("only one of Apply and ApplyContext may be set"))
	}
	f := &Folder[T]{prefix: prefix, options: *o, cache: cache{o.CacheFile, prefix}, started: make(chan error, 1)}
	f.decoder = &decoder[T]{prefix: prefix, defaults: o.Defaults}
	f.applying = make(chan struct{}, 1)
	if f.stop, err = c.background(func(ctx context.Context) { f.run(ctx, c) }); err != nil {
		return nil, err
	}
	if err := f.awaitValue(ctx); err != nil {
		f.abandon(ctx)
		return nil, f.explain(failed(ctx, "follow", prefix, err))
	}
	return f, nil
}

// Get returns the current value, also during an outage. Callers share its maps, slices and pointers, and must not change them.
func (f *Folder[T]) Get() T { return *f.value.Load() }

// Close stops following the folder, and withdraws the machine's report. During a panic, it reports a crash instead.
func (f *Folder[T]) Close() {
	f.panicked.check()
	f.stop()
}

// rejection is the error for keys that were read, but not accepted.
type rejection struct{ error }

func (r rejection) Unwrap() error { return r.error }

func (f *Folder[T]) awaitValue(ctx context.Context) error {
	for late := time.After(cacheDelay); ; {
		select {
		case err := <-f.started:
			if (errors.As(err, new(rejection)) || kvstore.NeedsLogin(err)) && f.startFromCache(ctx) {
				return nil
			}
			return err
		case <-late:
			if f.startFromCache(ctx) {
				return nil
			}
		case <-ctx.Done():
			if f.startFromCache(ctx) {
				return nil
			}
			return ctx.Err()
		}
	}
}

// applyGrace is how long lock waits after the context of Follow has ended, so that a quick Apply still counts.
const applyGrace = 100 * time.Millisecond

// lock locks applying. It returns false if a call of Apply outlasts ctx.
func (f *Folder[T]) lock(ctx context.Context) bool {
	select {
	case f.applying <- struct{}{}:
		return true
	case <-ctx.Done():
	}
	select {
	case f.applying <- struct{}{}:
		return true
	case <-time.After(applyGrace):
		return false
	}
}

func (f *Folder[T]) unlock() { <-f.applying }

// abandon stops a folder that has no value, without waiting for a blocked call of Apply.
func (f *Folder[T]) abandon(ctx context.Context) {
	if !f.lock(ctx) {
		go f.stop() // ends with that call, for which Client.Close waits
		return
	}
	f.abandoned = true
	f.unlock()
	f.stop()
}

// startFromCache reports whether the folder has a value afterwards.
func (f *Folder[T]) startFromCache(ctx context.Context) bool {
	if !f.lock(ctx) {
		return f.value.Load() != nil
	}
	defer f.unlock()
	if f.value.Load() != nil {
		return true
	}
	cached, err := f.cache.load()
	if err == nil {
		// The cache is also the last resort after the context of Follow has ended.
		ctx, cancel := context.WithTimeout(context.Background(), cmp.Or(f.options.ApplyTimeout, subscriber.DefaultApplyTimeout))
		defer cancel()
		err = f.applyLocked(ctx, cached.Keys)
	}
	if err == nil {
		slog.Warn("kvorum: starting with cached keys", "folder", f.prefix, "file", f.cache.file)
	} else if !errors.Is(err, fs.ErrNotExist) {
		f.warn("cannot use the cached keys", err)
	}
	return err == nil
}

// deniedInterval is the time between attempts while the user may not read the folder.
const deniedInterval = 5 * time.Second

func (f *Folder[T]) run(ctx context.Context, c *Client) {
	source := release.Folder{Store: c.conn.Store, Prefix: f.prefix, Timeout: c.conn.Timeout, MayRead: c.mayRead(f.prefix)}
	machine := release.Machine{Name: f.options.Machine, Tags: f.options.Tags, Target: filepath.Base(os.Args[0]) + " " + f.prefix}
	handler := subscriber.Handler{
		Apply: f.apply, ApplyTimeout: f.options.ApplyTimeout, Accepted: f.save,
		Health: f.options.Health, HealthTimeout: f.options.HealthTimeout,
		Withheld: f.withheld, Failed: f.failed, Slow: func(err error) { f.warn("a callback of Follow is slow", err) },
		HasPanicked: func() bool { return f.panicked.Load() || c.panicked.Load() },
	}
	ctx, end := context.WithCancel(ctx)
	defer end()
	defer c.endEarly(&handler, end)()
	cached, err := f.cache.load()
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		f.warn("cannot use the cached keys", err)
	}
	if len(cached.Keys) > 0 {
		f.kept = cached
		f.decoder.recall(cached.Keys)
	}
	for {
		handler.Kept = f.kept
		err := subscriber.Follow(ctx, source, machine, handler)
		f.start(err)
		if ctx.Err() == nil && f.value.Load() != nil {
			f.failed(f.explain(err))
		}
		if !pause.For(ctx, deniedInterval) {
			return
		}
	}
}

// endEarly calls end if a handler must not report any more while Close waits for jobs. After a panic, it would confirm the candidate that
// has crashed the program. And a callback may fail because of the stop, which must not reject a candidate. The caller must call stop.
func (c *Client) endEarly(h *subscriber.Handler, end func()) (stop func() bool) {
	check := func(err error) error {
		if err != nil && c.stopping.Err() != nil {
			end()
		}
		return err
	}
	apply, health := h.Apply, h.Health
	h.Apply = func(ctx context.Context, content release.Content) error { return check(apply(ctx, content)) }
	if health != nil {
		h.Health = func(ctx context.Context) error { return check(health(ctx)) }
	}
	return context.AfterFunc(c.stopping, func() {
		if c.panicked.Load() {
			end()
		}
	})
}

// start delivers a result to awaitValue, which takes only the first.
func (f *Folder[T]) start(result error) {
	select {
	case f.started <- result:
	default:
	}
}

func (f *Folder[T]) apply(ctx context.Context, content release.Content) error {
	f.applying <- struct{}{}
	defer f.unlock()
	if f.abandoned {
		return context.Canceled
	}
	if len(content.Keys) == 0 && f.value.Load() == nil {
		slog.Warn("kvorum: the folder has no keys; using the defaults", "folder", f.prefix)
	}
	err := f.applyLocked(ctx, content.Keys)
	if err == nil {
		if !content.Candidate {
			f.decoder.accept()
			f.kept = content
		}
		f.warned.Store("")
		f.start(nil)
		return nil
	}
	f.warn("rejected the keys of a folder", err)
	if !content.Candidate { // the current release follows a rejected candidate
		f.start(rejection{err})
	}
	return err
}

func (f *Folder[T]) applyLocked(ctx context.Context, keys map[string][]byte) error {
	value, err := f.decoder.decode(keys)
	if err == nil && f.options.Apply != nil {
		err = f.options.Apply(value)
	}
	if err == nil && f.options.ApplyContext != nil {
		err = f.options.ApplyContext(ctx, value)
	}
	if err == nil {
		f.value.Store(&value)
	}
	return err
}

func (f *Folder[T]) save(content release.Content) {
	f.decoder.accept() // a candidate is not applied again when it is promoted
	f.kept = content
	if err := f.cache.save(content); err != nil {
		f.warn("cannot cache the keys", err)
	}
}

func (f *Folder[T]) withheld(err error) {
	instead := "the defaults"
	if errors.Is(err, release.ErrLostRelease) {
		instead = "its present keys"
	}
	f.warn("keeping the last keys of a folder; to use "+instead+" instead, delete any cache file and restart", err)
	f.start(rejection{err})
}

func (f *Folder[T]) failed(err error) {
	if kvstore.NeedsLogin(err) {
		f.start(err)
	}
	f.warn("cannot follow a folder or report on it; retrying", err)
}

// explain adds the remedy to the denial of a read.
func (f *Folder[T]) explain(err error) error {
	if errors.As(err, new(rejection)) { // it is the program's own error
		return err
	}
	return withGrant(err, permission.Read, permission.PrefixSubject(f.prefix))
}

// warn logs a problem unless it is the same as the last one. A denial is an error, because it lasts until someone acts.
func (f *Folder[T]) warn(message string, err error) {
	level := slog.LevelWarn
	if kvstore.Denied(err) {
		level = slog.LevelError
	}
	if f.warned.Swap(err.Error()) != err.Error() {
		slog.Log(context.Background(), level, "kvorum: "+message, "folder", f.prefix, "error", err)
	}
}
