package load

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"
)

// A Load defines the requests of a run. Each of its callers is a closed loop:
// it sends a request, checks the response, and sends the next one.
type Load interface {
	// Caller returns the caller with the given number, of so many. Callers
	// share nothing, because each connection has a goroutine of its own.
	Caller(number, of int, random *rand.Rand) Caller
}

// A Caller creates the requests of one closed loop, and checks the responses.
type Caller interface {
	// Request appends the next request to message, and returns its method. The
	// turn is the number of the request among those of all callers, from 0
	// without gaps.
	Request(message []byte, turn uint64) (Method, []byte)

	// Check returns an error if the response to the last request is wrong. The
	// message is valid only during the call.
	Check(message []byte) error
}

// Keys is a set of numbered keys of the same size.
type Keys struct {
	Prefix string // default "k"
	Bytes  int    // size of a key, default 24, increased if necessary
	Count  uint64 // default 100,000
}

func (k Keys) filled() Keys {
	if k.Prefix == "" {
		k.Prefix = "k"
	}
	if k.Bytes == 0 {
		k.Bytes = 24
	}
	if k.Count == 0 {
		k.Count = 100_000
	}
	digits := 1
	for n := k.Count - 1; n >= 10; n /= 10 {
		digits++
	}
	k.Bytes = max(k.Bytes, len(k.Prefix)+digits)
	return k
}

// append appends the key with number n: the prefix, then n with leading zeros,
// so that keys are sorted by number.
func (k Keys) append(b []byte, n uint64) []byte {
	b = append(b, k.Prefix...)
	for range k.Bytes - len(k.Prefix) {
		b = append(b, '0')
	}
	for i := len(b) - 1; n > 0; i-- {
		b[i] = byte('0' + n%10)
		n /= 10
	}
	return b
}

// Key returns the key with number n.
func (k Keys) Key(n uint64) []byte { return k.filled().append(nil, n) }

// Part returns the i-th of several ranges of equal size that together contain
// all keys.
func (k Keys) Part(i, of int) (key, end []byte) {
	k = k.filled()
	at := func(i int) []byte { return k.append(nil, uint64(i)*k.Count/uint64(of)) }
	if key = at(i); i == of-1 {
		return key, k.end()
	}
	return key, at(i + 1)
}

// end returns a key that sorts after all keys of the set.
func (k Keys) end() []byte { return append([]byte(k.Prefix), '9'+1) }

// scatter is a permutation of 0..n-1 that separates consecutive numbers, so
// that consecutive requests do not have adjacent keys.
func scatter(i, n uint64) uint64 {
	const prime = 2654435761 // larger than the number of keys, so it has no common factor with that
	return i % n * prime % n
}

// pool contains random bytes. Values are random parts of it, which cannot be
// compressed.
var pool = func() []byte {
	random := rand.NewChaCha8([32]byte{1})
	b := make([]byte, 4<<20)
	_, _ = random.Read(b) // never fails
	return b
}()

func valueOf(size int, random *rand.Rand) []byte {
	at := random.IntN(len(pool) - size + 1)
	return pool[at : at+size]
}

// epoch is the reference of the times in values, which are valid only within
// this process.
var epoch = time.Now()

const stampBytes = 8

// stampedValue returns a value that begins with the current time.
func stampedValue(b []byte, size int, random *rand.Rand) []byte {
	b = append(b[:0], valueOf(max(size, stampBytes), random)...)
	binary.BigEndian.PutUint64(b, uint64(time.Since(epoch)))
	return b
}

func stamped(value []byte) time.Time {
	if len(value) < stampBytes {
		return epoch
	}
	return epoch.Add(time.Duration(binary.BigEndian.Uint64(value)))
}

// Order is the order in which puts use the keys.
type Order uint8

const (
	Random    Order = iota // random keys
	InTurn                 // by number, repeatedly
	Scattered              // like InTurn, but without adjacent keys in a row
)

// Put writes values to keys.
type Put struct {
	Keys  Keys
	Value int // bytes, default 256
	Order Order
	Timed bool // values contain the time of their put
}

func (l Put) Caller(_, _ int, random *rand.Rand) Caller {
	l.Keys = l.Keys.filled()
	l.Value = cmp.Or(l.Value, 256)
	return &putter{Put: l, random: random}
}

type putter struct {
	Put
	random *rand.Rand
	key    []byte
	value  []byte
	last   int64 // revision in the previous response
}

func (p *putter) Request(message []byte, turn uint64) (Method, []byte) {
	p.key = p.Keys.append(p.key[:0], p.number(turn))
	if p.Timed {
		p.value = stampedValue(p.value, p.Value, p.random)
		return KVPut, appendPut(message, p.key, p.value)
	}
	return KVPut, appendPut(message, p.key, valueOf(p.Value, p.random))
}

// number returns the number of the key of a turn.
func (p *putter) number(turn uint64) uint64 {
	switch p.Order {
	case Random:
		return p.random.Uint64N(p.Keys.Count)
	case Scattered:
		return scatter(turn, p.Keys.Count)
	}
	return turn % p.Keys.Count
}

// Check requires that the revisions of a caller's puts increase: each put must
// change the store.
func (p *putter) Check(message []byte) error {
	a, err := readPut(message)
	if err != nil {
		return err
	}
	if a.revision <= p.last {
		return fmt.Errorf("put answered with revision %d after revision %d", a.revision, p.last)
	}
	p.last = a.revision
	return nil
}

// Fill puts each key once, in scattered order, with many in each transaction.
// It needs exactly Requests requests.
type Fill struct {
	Keys  Keys
	Value int    // bytes, default 256
	First uint64 // number of the first key; the ones before it exist already
}

const fillEach = 128 // puts in a transaction, the default maximum of servers

// Requests returns the number of requests that put all keys.
func (l Fill) Requests() int64 {
	return int64((l.Keys.filled().Count - l.First + fillEach - 1) / fillEach)
}

func (l Fill) Caller(_, _ int, random *rand.Rand) Caller {
	l.Keys = l.Keys.filled()
	l.Value = cmp.Or(l.Value, 256)
	return &filler{Fill: l, random: random}
}

type filler struct {
	Fill
	random *rand.Rand
	key    []byte
	puts   int // in the last request
}

func (f *filler) Request(message []byte, turn uint64) (Method, []byte) {
	f.puts = 0
	count := f.Keys.Count - f.First
	for n := turn * fillEach; n < min((turn+1)*fillEach, count); n++ {
		f.key = f.Keys.append(f.key[:0], f.First+scatter(n, count))
		message = appendPutIn(message, f.key, valueOf(f.Value, f.random))
		f.puts++
	}
	return KVTxn, message
}

func (f *filler) Check(message []byte) error {
	a, err := readTxn(message)
	if err == nil && (!a.succeeded || a.responses != f.puts) {
		err = fmt.Errorf("txn of %d puts answered succeeded %t with %d responses", f.puts, a.succeeded, a.responses)
	}
	return err
}

// Get reads random keys, which must exist.
type Get struct {
	Keys         Keys
	Value        int // expected bytes of a value, default 256
	Serializable bool
}

func (l Get) Caller(_, _ int, random *rand.Rand) Caller {
	l.Keys = l.Keys.filled()
	l.Value = cmp.Or(l.Value, 256)
	return &getter{Get: l, random: random}
}

type getter struct {
	Get
	random *rand.Rand
	key    []byte
}

func (g *getter) Request(message []byte, _ uint64) (Method, []byte) {
	g.key = g.Keys.append(g.key[:0], g.random.Uint64N(g.Keys.Count))
	return KVRange, appendRange(message, rangeRequest{key: g.key, serializable: g.Serializable})
}

func (g *getter) Check(message []byte) error {
	a, err := readRange(message)
	if err != nil {
		return err
	}
	if a.pairs != 1 || a.number != 1 {
		return fmt.Errorf("get of %q gave %d pairs and count %d", g.key, a.pairs, a.number)
	}
	return checkPair(a.first, g.key, g.Value)
}

func checkPair(encoded, key []byte, value int) error {
	p, err := readPair(encoded)
	if err != nil {
		return err
	}
	if !bytes.Equal(p.key, key) || len(p.value) != value || p.modRevision <= 0 {
		return fmt.Errorf("requested %q with %d bytes, got %q with %d bytes at revision %d", key, value, p.key, len(p.value), p.modRevision)
	}
	return nil
}

// Page reads Limit pairs from a random key on, with the count of all following
// keys. All keys must exist.
type Page struct {
	Keys  Keys
	Value int   // expected bytes of a value, default 256
	Limit int64 // default 1000
}

func (l Page) Caller(_, _ int, random *rand.Rand) Caller {
	l.Keys = l.Keys.filled()
	l.Value = cmp.Or(l.Value, 256)
	if l.Limit == 0 {
		l.Limit = 1000
	}
	return &pager{Page: l, random: random, end: l.Keys.end()}
}

type pager struct {
	Page
	random *rand.Rand
	end    []byte
	from   uint64
	key    []byte
}

func (p *pager) Request(message []byte, _ uint64) (Method, []byte) {
	// In the first half, so that there are always many keys to count.
	p.from = p.random.Uint64N(p.Keys.Count/2 + 1)
	p.key = p.Keys.append(p.key[:0], p.from)
	return KVRange, appendRange(message, rangeRequest{key: p.key, end: p.end, limit: p.Limit})
}

func (p *pager) Check(message []byte) error {
	a, err := readRange(message)
	if err != nil {
		return err
	}
	left := int64(p.Keys.Count - p.from)
	want := min(left, p.Limit)
	if int64(a.pairs) != want || a.number != left || a.more != (left > want) {
		return fmt.Errorf("page from %q gave %d pairs, count %d, more %t; want %d, %d, %t", p.key, a.pairs, a.number, a.more, want, left, left > want)
	}
	if err := checkPair(a.first, p.key, p.Value); err != nil {
		return err
	}
	p.key = p.Keys.append(p.key[:0], p.from+uint64(want)-1)
	return checkPair(a.last, p.key, p.Value)
}

// CompareAndPut puts a key if its mod revision has not changed. Each caller has
// its own keys, so all transactions must succeed.
type CompareAndPut struct {
	Keys  Keys
	Value int // bytes, default 256
}

func (l CompareAndPut) Caller(number, of int, random *rand.Rand) Caller {
	l.Keys.Count = max(l.Keys.filled().Count, uint64(of))
	l.Keys = l.Keys.filled()
	l.Value = cmp.Or(l.Value, 256)
	own := l.Keys.Count / uint64(of)
	return &swapper{
		CompareAndPut: l,
		random:        random,
		first:         uint64(number) * own,
		seen:          make([]int64, own),
	}
}

type swapper struct {
	CompareAndPut
	random *rand.Rand
	first  uint64  // number of its first key
	seen   []int64 // mod revision of each of its keys; 0: unknown
	at     uint64  // index in seen of the last request
	key    []byte
}

func (s *swapper) Request(message []byte, _ uint64) (Method, []byte) {
	s.at = s.random.Uint64N(uint64(len(s.seen)))
	s.key = s.Keys.append(s.key[:0], s.first+s.at)
	return KVTxn, appendCompareAndPut(message, s.key, valueOf(s.Value, s.random), equal, s.seen[s.at])
}

func (s *swapper) Check(message []byte) error {
	a, err := readTxn(message)
	if err != nil {
		return err
	}
	if a.responses != 1 {
		return fmt.Errorf("txn gave %d responses", a.responses)
	}
	seen := &s.seen[s.at]
	switch {
	case a.succeeded && a.revision > *seen:
		*seen = a.revision
		return nil
	case a.succeeded || *seen != 0:
		return fmt.Errorf("txn on %q, last changed at %d, answered succeeded %t at revision %d", s.key, *seen, a.succeeded, a.revision)
	}

	// The key existed already: use the mod revision that the else branch has
	// read.
	got, err := readRangeOp(a.firstResponse)
	if err != nil {
		return err
	}
	if err := checkPair(got.first, s.key, s.Value); err != nil {
		return err
	}
	p, err := readPair(got.first)
	*seen = p.modRevision
	return err
}

// Update puts random keys in transactions that compare their revision first, as
// Kubernetes does. All keys must exist.
type Update struct {
	Keys  Keys
	Value int // bytes, default 256
}

func (l Update) Caller(_, _ int, random *rand.Rand) Caller {
	l.Keys = l.Keys.filled()
	l.Value = cmp.Or(l.Value, 256)
	return &updater{Update: l, random: random}
}

type updater struct {
	Update
	random *rand.Rand
	key    []byte
}

func (u *updater) Request(message []byte, _ uint64) (Method, []byte) {
	u.key = u.Keys.append(u.key[:0], u.random.Uint64N(u.Keys.Count))
	return KVTxn, appendCompareAndPut(message, u.key, valueOf(u.Value, u.random), greater, 0)
}

func (u *updater) Check(message []byte) error {
	a, err := readTxn(message)
	if err == nil && (!a.succeeded || a.responses != 1) {
		err = fmt.Errorf("update of %q answered succeeded %t with %d responses", u.key, a.succeeded, a.responses)
	}
	return err
}

// Delete deletes a key with each request, which must exist. So there can be
// only as many requests as keys.
type Delete struct {
	Keys Keys
}

func (l Delete) Caller(_, _ int, _ *rand.Rand) Caller {
	return &deleter{keys: l.Keys.filled()}
}

type deleter struct {
	keys Keys
	key  []byte
}

func (d *deleter) Request(message []byte, turn uint64) (Method, []byte) {
	d.key = d.keys.append(d.key[:0], scatter(turn, d.keys.Count))
	return KVDeleteRange, appendDelete(message, d.key)
}

func (d *deleter) Check(message []byte) error {
	a, err := readDelete(message)
	if err != nil {
		return err
	}
	if a.number != 1 {
		return fmt.Errorf("delete of %q removed %d keys", d.key, a.number)
	}
	return nil
}

// Mix sends requests of several loads at random.
type Mix []Part

// Part is one of the loads of a Mix. It gets Share of the requests, in proportion to
// the sum of all shares.
type Part struct {
	Load
	Share float64
}

func (l Mix) Caller(number, of int, random *rand.Rand) Caller {
	m := &mixer{random: random}
	for _, p := range l {
		m.sum += p.Share
		m.parts = append(m.parts, mixed{p.Load.Caller(number, of, random), m.sum})
	}
	return m
}

type mixer struct {
	random *rand.Rand
	parts  []mixed
	sum    float64
	last   Caller
}

type mixed struct {
	Caller
	until float64 // sum of the shares up to this part
}

func (m *mixer) Request(message []byte, turn uint64) (Method, []byte) {
	at := m.random.Float64() * m.sum
	i := 0
	for i < len(m.parts)-1 && m.parts[i].until <= at {
		i++
	}
	m.last = m.parts[i]
	return m.last.Request(message, turn)
}

func (m *mixer) Check(message []byte) error { return m.last.Check(message) }

// Compact sends a compaction that waits until the history is deleted from disk.
// It is for one request.
type Compact struct {
	Revision int64
}

func (l Compact) Caller(_, _ int, _ *rand.Rand) Caller { return compacter{l.Revision} }

type compacter struct{ revision int64 }

func (c compacter) Request(message []byte, _ uint64) (Method, []byte) {
	return KVCompact, appendCompact(message, c.revision, true)
}

func (c compacter) Check(message []byte) error {
	a, err := readPut(message)
	if err == nil && a.revision < c.revision {
		err = fmt.Errorf("compaction at %d answered with revision %d", c.revision, a.revision)
	}
	return err
}

// Grant grants leases with IDs from First on.
type Grant struct {
	Seconds int64
	First   int64
}

func (l Grant) Caller(_, _ int, _ *rand.Rand) Caller { return &granter{Grant: l} }

type granter struct {
	Grant
	id int64
}

func (g *granter) Request(message []byte, turn uint64) (Method, []byte) {
	g.id = int64(turn) + max(g.First, 1)
	return LeaseGrant, appendGrant(message, g.id, g.Seconds)
}

func (g *granter) Check(message []byte) error {
	a, err := readLease(message)
	if err == nil && (a.id != g.id || a.seconds < g.Seconds || len(a.refusal) > 0) {
		err = fmt.Errorf("lease %d for %d seconds was granted as %d for %d: %s", g.id, g.Seconds, a.id, a.seconds, a.refusal)
	}
	return err
}

// GrantAndPut alternately grants a lease and puts a key that is attached to it.
// All leases expire in the second before Deadline.
type GrantAndPut struct {
	Keys     Keys
	Deadline time.Time
}

func (l GrantAndPut) Caller(_, _ int, random *rand.Rand) Caller {
	l.Keys = l.Keys.filled()
	return &leasedPutter{GrantAndPut: l, random: random, putter: putter{Put: Put{Keys: l.Keys}}}
}

type leasedPutter struct {
	GrantAndPut
	random  *rand.Rand
	granter granter
	putter  putter
	granted bool
}

func (b *leasedPutter) Request(message []byte, turn uint64) (Method, []byte) {
	if b.granted {
		b.putter.key = b.Keys.append(b.putter.key[:0], uint64(b.granter.id)%b.Keys.Count)
		return KVPut, appendLeasedPut(message, b.putter.key, valueOf(16, b.random), b.granter.id)
	}
	b.granter.Seconds = int64(time.Until(b.Deadline) / time.Second)
	return b.granter.Request(message, turn)
}

func (b *leasedPutter) Check(message []byte) error {
	if b.granted = !b.granted; !b.granted {
		return b.putter.Check(message)
	}
	return b.granter.Check(message)
}

// Login logs in as each of the users in turn.
type Login struct {
	Users    []string
	Password string // of all of them
}

func (l Login) Caller(_, _ int, _ *rand.Rand) Caller { return l }

func (l Login) Request(message []byte, turn uint64) (Method, []byte) {
	return AuthAuthenticate, appendLogin(message, l.Users[turn%uint64(len(l.Users))], l.Password)
}

// Check requires a token.
func (l Login) Check(message []byte) error {
	token, err := readLogin(message)
	if err == nil && len(token) == 0 {
		err = errors.New("a login answered without a token")
	}
	return err
}
