package mvcc

import (
	"encoding/binary"
	"hash/maphash"
	"math/bits"
	"testing"

	"github.com/cespare/xxhash/v2"
)

// preimage returns the key of 8 bytes with a given xxhash, which has no secret seed.
func preimage(h uint64) []byte {
	const p1, p2, p3, p4, p5 = 11400714785074694791, 14029467366897019727, 1609587929392839161, 9650029242287828579, 2870177450012600261
	inverse := func(p uint64) uint64 { // modulo 2^64, by Newton's method
		x := p
		for range 5 {
			x *= 2 - p*x
		}
		return x
	}
	h ^= h >> 32
	h *= inverse(p3)
	h ^= h>>29 ^ h>>58
	h *= inverse(p2)
	h ^= h >> 33
	h = bits.RotateLeft64((h-p4)*inverse(p1), -27) ^ (p5 + 8)
	h = bits.RotateLeft64(h*inverse(p1), -31) * inverse(p2)
	return binary.LittleEndian.AppendUint64(nil, h)
}

// Keys that collided in an earlier hash function are found as fast as others.
func TestIndex_ResistsChosenKeys(t *testing.T) {
	const keys = 2000
	x := index{seed: maphash.MakeSeed()}
	var all [][]byte
	for i := range uint64(keys) {
		// The index uses the upper 10 and the lower 32 bits.
		want := 0x123<<54 | i<<32 | 0x456
		key := preimage(want)
		if xxhash.Sum64(key) != want {
			t.Fatalf("key %x has the hash %x, want %x", key, xxhash.Sum64(key), want)
		}
		all = append(all, key)
		x.insert(testRecord(string(key)))
	}
	probes := 0
	for _, key := range all {
		if r := x.find(key); r == nil || r.key() != string(key) {
			t.Fatalf("key %x is not found", key)
		}
		n, hash := x.hashKey(key)
		table := *x.shards[n].slots.Load()
		for i := hash; x.records.at(uint32(table[i&uint32(len(table)-1)].Load())).key() != string(key); i++ {
			probes++
		}
	}
	if probes > 20*keys {
		t.Errorf("%d keys take %d probes", keys, probes)
	}
}

// A reader may have loaded a slot before its record was removed and the number given to another one.
func TestIndex_ReusesNumbers(t *testing.T) {
	x := index{seed: maphash.MakeSeed()}
	x.insert(testRecord("old"))
	n, hash := x.hashKey([]byte("old"))
	table := *x.shards[n].slots.Load()
	place := &table[hash&uint32(len(table)-1)]
	loaded := place.Load()

	x.remove(x.find([]byte("old")))
	place.Store(loaded)
	if r := x.find([]byte("old")); r != nil {
		t.Errorf("found %q after its removal", r.key())
	}
	x.insert(testRecord("new"))
	if number := uint32(loaded); x.records.at(number).key() != "new" {
		t.Fatalf("number %d is not used again", number)
	}
	place.Store(loaded)
	if r := x.find([]byte("old")); r != nil {
		t.Errorf("found %q instead of the removed record", r.key())
	}
}

func BenchmarkHashKey(b *testing.B) {
	x := index{seed: maphash.MakeSeed()}
	key := []byte("/registry/pods/default/nginx-5d59d67564")
	b.Run("maphash", func(b *testing.B) {
		for b.Loop() {
			x.hashKey(key)
		}
	})
	b.Run("xxhash", func(b *testing.B) {
		for b.Loop() {
			xxhash.Sum64(key)
		}
	})
}
