package auth

import (
	"encoding/binary"
	"errors"
	"slices"

	"github.com/kvorum/kvorum/internal/protocol/fault"
)

// From format 9 on, each member signs tokens with a private key that exists only in its memory. The state, and
// therefore the log of a witness, contains only the public keys.

const (
	publicKeyBytes = 32 // size of an Ed25519 public key
	publicKeysMax  = 256
)

// PublicKeyID returns the ID of a public key.
func PublicKeyID(public []byte) uint64 { return binary.BigEndian.Uint64(public) }

// AddPublicKey adds a key that verifies tokens, unless it exists. At the limit, it replaces the oldest one. Like all
// changes of keys, this is not a new revision.
func (c *Change) AddPublicKey(public []byte, created int64) *fault.Fault {
	if len(public) != publicKeyBytes {
		return fault.Malformed
	}
	key := TokenKey{ID: PublicKeyID(public), Secret: string(public), Created: created, Public: true}
	if !slices.ContainsFunc(c.set.keys, func(k TokenKey) bool { return k.ID == key.ID }) {
		c.set.keys = slices.Concat([]TokenKey{key}, c.set.keys[:min(len(c.set.keys), publicKeysMax-1)])
	}
	return nil
}

// RetireTokenKeys makes the members sign with new keys. The present ones still verify.
func (c *Change) RetireTokenKeys() {
	c.set.keys = slices.Clone(c.set.keys)
	for i := range c.set.keys {
		c.set.keys[i].Retired = true
	}
}

// DropTokenKey removes a key if it exists, which makes its tokens invalid.
func (c *Change) DropTokenKey(id uint64) {
	c.set.keys = slices.DeleteFunc(slices.Clone(c.set.keys), func(k TokenKey) bool { return k.ID == id })
}

// The flags of a key in settings of flaggedVersion. That version is written only if a flag is set, so the rows of
// earlier formats are unchanged.
const (
	flaggedVersion = 2
	publicFlag     = 1
	retiredFlag    = 2
)

func (k TokenKey) flags() (flags byte) {
	if k.Public {
		flags |= publicFlag
	}
	if k.Retired {
		flags |= retiredFlag
	}
	return flags
}

// appendKeyFlags completes the settings: it sets their version, and appends a byte for each key and their number (2).
func (s *Set) appendKeyFlags(b []byte) []byte {
	if !slices.ContainsFunc(s.keys, func(k TokenKey) bool { return k.flags() != 0 }) {
		return b
	}
	b[0] = flaggedVersion
	for _, k := range s.keys {
		b = append(b, k.flags())
	}
	return binary.BigEndian.AppendUint16(b, uint16(len(s.keys)))
}

// parseFlaggedSettings reads settings of either version.
func (s *Set) parseFlaggedSettings(b []byte) error {
	if len(b) < 3 || b[0] != flaggedVersion {
		return s.parseSettings(b)
	}
	count := int(binary.BigEndian.Uint16(b[len(b)-2:]))
	end := max(1, len(b)-2-count)
	if err := s.parseSettings(append([]byte{settingsVersion}, b[1:end]...)); err != nil {
		return err
	}
	if len(s.keys) != count {
		return errors.New("auth: damaged flags of token keys")
	}
	for i, flags := range b[end : end+count] {
		s.keys[i].Public, s.keys[i].Retired = flags&publicFlag != 0, flags&retiredFlag != 0
	}
	return nil
}
