package timeline

import (
	"encoding/hex"
	"maps"
	"testing"
)

type hexRows map[string]string

func (r hexRows) Set(key, value []byte) { r[string(key)] = hex.EncodeToString(value) }
func (hexRows) Delete([]byte)           {}
func (hexRows) DeleteRange(_, _ []byte) {}

// The rows have the format of commit 973e4f13, which must not change.
func TestStamp_KeepsTheStoredFormatOfSetbacks(t *testing.T) {
	ahead, got := &Set{Time: 100_000, Reading: 100_000, Stamped: 2}, hexRows{}
	_, err := ahead.Stamp(hexRows{}, got, 3, 10_000, nil)
	want := hexRows{
		"\x07s\x00\x00\x00\x00\x00\x00\x00\x02": "00000000000186a00000000000002710", // the setback after revision 2
		"\x07c\x00\x00\x00\x00\x00\x00\x00\x03": "0000000000002710",                 // the time of revision 3
		"\x07r":                                 "00000000000027100000000000000003", // the newest reading
	}
	if err != nil || !maps.Equal(got, want) {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}
