package clientcmd

import (
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/testenv"
)

func TestEnqueue_WarnsOfADuplicateOnlyWithoutAnID(t *testing.T) {
	testenv.Parallel(t)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusServiceUnavailable)
	}))
	t.Cleanup(server.Close)
	for flag, warns := range map[string]bool{"--id=order-1": false, "--attempts=1": true} {
		code, _, errs := runCommand("kvorum", "", "enqueue", "mail", "x", flag, "--command-timeout=200ms", "--endpoints="+server.URL)
		if code != 1 || !strings.Contains(errs, "may have been added") || strings.Contains(errs, "a second time") != warns {
			t.Errorf("%s yields exit code %d: %s", flag, code, errs)
		}
	}
}

func TestQueues_NameTheRemedyWithoutTheirService(t *testing.T) {
	testenv.Parallel(t)
	onlyHTTP := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(onlyHTTP.Close)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	withoutQueues := grpc.NewServer()
	go func() { _ = withoutQueues.Serve(listener) }()
	t.Cleanup(withoutQueues.Stop)
	for _, endpoint := range []string{onlyHTTP.URL, listener.Addr().String()} {
		for _, command := range []string{"enqueue mail x", "enqueue mail --lines", "work mail --drain true"} {
			args := append([]string{"--command-timeout=1s", "--endpoints=" + endpoint}, strings.Fields(command)...)
			code, _, errs := runCommand("kvorum", "x\n", args...)
			t.Log(errs)
			if code == 0 || !strings.Contains(errs, "queues need gRPC") {
				t.Errorf("%s at %s yields exit code %d: %s", command, endpoint, code, errs)
			}
		}
	}
}
