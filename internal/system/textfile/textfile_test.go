package textfile

import (
	"io"
	"strings"
	"testing"
	"testing/iotest"

	"golang.org/x/text/encoding/charmap"

	_ "github.com/kvorum/kvorum/internal/testenv"
)

func TestDecode_FollowsOnlyTheByteOrderMark(t *testing.T) {
	for data, want := range map[string]string{
		"":                      "",
		"a":                     "a",
		"\ufeffaé":              "aé",
		"\xff\xfea\x00\xe9\x00": "aé",
		"\xfe\xff\x00a\x00\xe9": "aé",
		"a\ufeff":               "a\ufeff",
		"a\x00b\x00":            "a\x00b\x00",
		"a\xe9":                 "a\xe9",
		"\ufeffa\xe9":           "a\xe9",
		"\xff\xfea\x00\n":       "a\ufffd",
	} {
		if got := Decode([]byte(data)); string(got) != want {
			t.Errorf("Decode(%q) = %q, want %q", data, got, want)
		}
		if got, err := io.ReadAll(NewReader(iotest.OneByteReader(strings.NewReader(data)))); string(got) != want || err != nil {
			t.Errorf("reading %q: %q, %v, want %q", data, got, err, want)
		}
	}
}

func TestDecodeFrom_PrefersTheByteOrderMark(t *testing.T) {
	for _, data := range []string{"\xe9", "\ufeffé", "\xff\xfe\xe9\x00"} {
		if got := DecodeFrom(charmap.ISO8859_1, []byte(data)); string(got) != "é" {
			t.Errorf("%q is decoded as %q", data, got)
		}
	}
}
