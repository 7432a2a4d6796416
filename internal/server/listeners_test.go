package server

import (
	"net"
	"testing"

	"github.com/kvorum/kvorum/internal/config"
)

// Port 0 becomes the port of the listener that belongs to the URL. Other ports stay.
func TestWithPorts(t *testing.T) {
	parse := func(items ...string) config.URLs {
		urls, err := config.ParseURLs(items)
		if err != nil {
			t.Fatal(err)
		}
		return urls
	}
	listening := parse("http://127.0.0.1:1001", "https://127.0.0.1:1002")
	for advertised, want := range map[string]string{
		"https://127.0.0.1:0":   "https://127.0.0.1:1002",
		"http://db.example:0":   "http://db.example:1001",
		"http://db.example:443": "http://db.example:443",
		"unix://socket":         "unix://socket",
	} {
		if got := withPorts(parse(advertised), listening).String(); got != want {
			t.Errorf("%s: got %s, want %s", advertised, got, want)
		}
	}
}

func TestOpen_NamesTheFlagOfAnAddressInUse(t *testing.T) {
	other, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer other.Close()
	for flag, also := range map[string]string{"--listen-client-urls": " and --advertise-client-urls", "--listen-peer-urls": ""} {
		_, err := Open(t.Context(), Options{Settings: parse(t, t.TempDir(), "--listen-client-urls=http://127.0.0.1:0", "--advertise-client-urls=http://127.0.0.1:0", flag+"=http://"+other.Addr().String())})
		wantError(t, flag, err, "choose another address with "+flag+also)
	}
}
