package resolve

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"
)

func TestHandshake_GivesUpAtAFrozenServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		own, frozen := net.Pipe()
		defer frozen.Close()
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		began := time.Now()
		_, err := Handshake(ctx, own, "127.0.0.1:1", new(tls.Config))
		if took := time.Since(began); !errors.Is(err, context.DeadlineExceeded) || took > time.Minute {
			t.Errorf("the handshake has ended after %v: %v", took, err)
		}
		if _, err := frozen.Read(make([]byte, 1)); err != io.EOF {
			t.Errorf("the connection is not closed: %v", err)
		}
	})
}
