package rpc_test

import (
	"fmt"
	"net/http"
	"testing"

	"golang.org/x/net/http2"

	"github.com/kvorum/kvorum/internal/transport/rpc"
)

func TestHTTP_LetsARejectedUploadFinish(t *testing.T) {
	const limit = 16 << 20
	rejects := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNotFound) })
	runInBubble(t, rpc.Options{HTTP: rejects}, &service{}, func(t *testing.T, w *frameClient) {
		w.handshake()
		begin := func(id uint32, headers ...string) {
			w.sendHeaders(id, false, append([]string{":method", "PUT", ":scheme", "http", ":path", "/", ":authority", "here"}, headers...)...)
			if f, err := w.next(); err != nil || f.Header().StreamID != id || !f.Header().Flags.Has(http2.FlagHeadersEndStream) {
				t.Fatalf("want the response of stream %d, got %s", id, describe(f, err))
			}
		}
		upload := func(id uint32, bytes int) {
			frame := make([]byte, 16<<10)
			for range bytes / len(frame) {
				w.WriteData(id, false, frame)
			}
		}

		begin(1)
		upload(1, limit)
		w.WriteData(1, true, nil)

		begin(3)
		upload(3, limit+16<<10)
		w.expect("3 reset NO_ERROR")

		begin(5, "content-length", fmt.Sprint(limit+1))
		w.expect("5 reset NO_ERROR")

		for i := range uint32(65) {
			begin(7 + 2*i)
		}
		w.expect("7 reset NO_ERROR")
	})
}
