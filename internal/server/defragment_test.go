package server

import (
	"context"
	"strings"
	"testing"
)

func TestDefragment_RequiresTheDataOfAStoppedServer(t *testing.T) {
	dir := t.TempDir()
	refused := func(want string) {
		t.Helper()
		if err := Defragment(t.Context(), dir); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
	refused("contains no kvorum data")

	ctx, stop := context.WithCancel(t.Context())
	serves, ended := make(chan struct{}), make(chan error, 1)
	settings := parse(t, dir, "--listen-client-urls=http://127.0.0.1:0", "--advertise-client-urls=http://127.0.0.1:0", "--listen-peer-urls=http://127.0.0.1:0")
	go func() { ended <- Run(ctx, Options{Settings: settings, Ready: func() { close(serves) }}) }()
	select {
	case <-serves:
		refused("is in use by process")
		stop()
		must(t, <-ended)
	case err := <-ended:
		t.Fatal(err)
	}

	must(t, Defragment(t.Context(), dir))
}
